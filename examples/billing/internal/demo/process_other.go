//go:build !unix

package demo

import (
	"errors"
	"os"
)

const canStopProcesses = false

func stop(*os.Process) error   { return errors.ErrUnsupported }
func resume(*os.Process) error { return errors.ErrUnsupported }

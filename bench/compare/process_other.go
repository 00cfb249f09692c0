//go:build !linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
)

// errLinux is returned on every system but Linux. The experiment needs /proc to see that a worker
// has stopped.
var errLinux = fmt.Errorf("pausing a worker needs Linux: %w", errors.ErrUnsupported)

func spawn(*exec.Cmd) error { return errLinux }

func stop(context.Context, *os.Process) error { return errLinux }

func resume(*os.Process) error { return errLinux }

//go:build unix

package demo

import (
	"os"
	"syscall"
)

const canStopProcesses = true

func stop(p *os.Process) error   { return p.Signal(syscall.SIGSTOP) }
func resume(p *os.Process) error { return p.Signal(syscall.SIGCONT) }

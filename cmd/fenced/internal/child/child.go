// Package child runs a command in a process group of its own, as a shell runs a job.
package child

import (
	"os"
	"syscall"
	"time"
)

// Command is a program to run with this process's standard streams.
type Command struct {
	Path string
	// Args begin with the program's name.
	Args []string
	// Env is added to this process's environment.
	Env []string
	// KillAfter is the time between SIGTERM and SIGKILL.
	KillAfter time.Duration
}

// ExitCode is how shells report a process that sig has ended.
func ExitCode(sig os.Signal) int {
	n, _ := sig.(syscall.Signal)
	return 128 + int(n)
}

// Package exitcode has the command's exit codes, and the error that sets one.
package exitcode

import "fmt"

// The exit codes. Those above 1 belong to "fenced run", and avoid the codes that its child command
// is likely to use.
const (
	Failure   = 1
	Held      = 75
	Lost      = 76
	MaxHold   = 124
	OwnError  = 125
	CannotRun = 126
	NotFound  = 127
)

// Error tells main to exit with Code. If Err is not nil, main prints it first.
type Error struct {
	Code int
	Err  error
	// Interrupted makes the process die of SIGINT instead of exiting with Code. WholeGroup sends
	// that signal to the whole process group. See child.Interrupt.
	Interrupted, WholeGroup bool
}

func (e *Error) Error() string { return fmt.Sprintf("exit status %d: %v", e.Code, e.Err) }

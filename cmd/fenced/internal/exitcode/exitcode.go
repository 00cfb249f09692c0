// Package exitcode has the command's exit codes, and the error that sets one.
package exitcode

import "fmt"

// The codes. Those above 1 are for run, which leaves the usual ones to its child.
const (
	Failure   = 1
	Held      = 75
	Lost      = 76
	MaxHold   = 124
	OwnError  = 125
	CannotRun = 126
	NotFound  = 127
)

// Error sets the exit code. Nothing is printed if Err is nil.
type Error struct {
	Code int
	Err  error
	// Interrupted ends the process by SIGINT instead; see child.Interrupt.
	Interrupted, WholeGroup bool
}

func (e *Error) Error() string { return fmt.Sprintf("exit status %d: %v", e.Code, e.Err) }

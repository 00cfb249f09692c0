// Package child runs a job, which is a command and the processes that it starts, so that no part of
// the job outlives its lease.
//
//	holder ──▶ supervisor ──▶ command ──▶ workers
//
// The holder calls [Run]. The supervisor is a second copy of the program, outside the holder's
// process group. It adopts the job's orphans, and ends the job if the holder is killed or stops
// extending the lease. If the supervisor is killed, the holder ends the job.
package child

import (
	"errors"
	"os"
	"syscall"
	"time"
)

// supervisorName is the supervisor's name in ps. It lacks "fenced", so that pkill fenced spares it.
const supervisorName = "job-supervisor"

// ErrSupervisor says that the supervisor failed before it had started the command.
var ErrSupervisor = errors.New("cannot start " + supervisorName)

// Command is a program to run with this process's standard streams.
type Command struct {
	Path string
	// Args begin with the program's name.
	Args []string
	// Env is the whole environment.
	Env []string
	// KillAfter is the time between SIGTERM and SIGKILL.
	KillAfter time.Duration
	// Grace is how long before the end of the lease the job gets SIGTERM.
	Grace time.Duration
	// KillLeftovers ends the rest of the job when the command exits, instead of waiting for it.
	KillLeftovers bool
}

// Control connects a running job to its holder.
type Control struct {
	// Signals, from [Notify], are forwarded.
	Signals <-chan os.Signal
	// Stop ends the job when it is closed.
	Stop <-chan struct{}
	// Remaining returns the time left in the lease. Run calls it at the start, and after each
	// receive from Renewed.
	Remaining func() time.Duration
	Renewed   <-chan struct{}
	// Waiting is called once, with the processes that are left, if the job outlasts its command.
	Waiting func(processes string)
}

// Cause is why a job was ended before it had finished.
type Cause int

// The values of [Cause]. A forwarded signal is not among them, because the command decides for
// itself whether to exit.
const (
	NotEnded         Cause = iota
	Stopped                // by Control.Stop
	LeaseEnding            // the lease was not extended in time
	SupervisorKilled       // the supervisor died, so the holder sent the job SIGKILL
)

// Result is how a job ended.
type Result struct {
	// Code is the command's exit status. If a signal ended the command, or cut short the processes
	// that outlived it, Code is 128 plus the signal's number.
	Code int
	// EndedBy is NotEnded if the job was left to finish.
	EndedBy Cause
	// AskedToEnd is the SIGTERM, SIGINT or SIGQUIT that the holder or the supervisor got, or 0.
	// SIGHUP counts too once the command has exited. Many programs exit with 0 after such a signal,
	// so Code alone does not prove success.
	AskedToEnd syscall.Signal
	// Interrupted says that Ctrl-C or SIGINT ended the job: call [Interrupt] instead of exiting.
	Interrupted bool
	// OnlyJobGotCtrlC says that a Ctrl-C reached only the job, because the job had the terminal.
	OnlyJobGotCtrlC bool
}

// ExitCode is how shells report a process that sig has ended.
func ExitCode(sig os.Signal) int {
	n, _ := sig.(syscall.Signal)
	return 128 + int(n)
}

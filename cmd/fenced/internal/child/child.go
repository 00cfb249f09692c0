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

// supervisorName is the supervisor's process name. It must not contain "fenced", or "pkill fenced"
// would kill the supervisor too.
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
	// Grace is a safety margin: the job gets SIGTERM when only this much of the lease is left.
	Grace time.Duration
	// KillLeftovers makes Run terminate the command's background processes when the command exits.
	// By default, Run waits for them.
	KillLeftovers bool
}

// Control holds the channels and callbacks through which the caller of [Run] manages the running
// job.
type Control struct {
	// Signals delivers the signals to forward to the job. Get the channel from [Notify].
	Signals <-chan os.Signal
	// Stop is a channel that the caller closes to terminate the job.
	Stop <-chan struct{}
	// Remaining returns the time left in the lease. Run calls it at the start, and after each
	// receive from Renewed.
	Remaining func() time.Duration
	Renewed   <-chan struct{}
	// Waiting is called once if background processes outlive the command. Its argument describes
	// them for the user, as in "sleep (pid 42)".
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
	// Code is the command's exit status, or 128+N if signal N killed the command. Code is also
	// 128+N if the command had already exited, and signal N made us end its background processes.
	Code int
	// EndedBy is why we cut the job short, or NotEnded if we did not.
	EndedBy Cause
	// AskedToEnd is the signal that asked the job to end, or 0. Check it as well as Code, because
	// many programs exit with 0 when asked to end. The signal is one of:
	//   - SIGTERM, SIGINT or SIGQUIT
	//   - SIGHUP, if only background processes were left (to a running command, SIGHUP may mean
	//     "reload")
	AskedToEnd syscall.Signal
	// Interrupted says that Ctrl-C or SIGINT ended the job: call [Interrupt] instead of exiting.
	Interrupted bool
	// OnlyJobGotCtrlC says that a Ctrl-C reached only the job, because the job had the terminal.
	OnlyJobGotCtrlC bool
}

// ExitCode returns the status that shells report for a process killed by sig.
func ExitCode(sig os.Signal) int {
	n, _ := sig.(syscall.Signal)
	return 128 + int(n)
}

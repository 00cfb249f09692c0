//go:build linux || darwin

package child

import (
	"cmp"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"syscall"
	"time"
)

// Main must be called first in main. If this process is a supervisor, it never returns.
func Main() {
	if len(os.Args) != 2 || os.Args[0] != supervisorName {
		return
	}
	fd, err := strconv.Atoi(os.Args[1])
	if err != nil {
		os.Exit(2)
	}
	runtime.LockOSThread() // Pdeathsig kills the command when the thread that started it exits
	syscall.CloseOnExec(fd)
	setName(supervisorName)
	adoptOrphans()
	conn := os.NewFile(uintptr(fd), "holder")
	s := &supervisor{requests: receive[request](conn), send: newSender[event](conn)}
	if first := <-s.requests; first.Start != nil {
		s.run(*first.Start, first.Lease)
	}
	os.Exit(0)
}

const (
	// pollInterval is the initial interval for polling leftover processes. Some changes, such as a
	// setsid, raise no SIGCHLD.
	pollInterval = 100 * time.Millisecond
	// announceDelay is how long after the command's exit we tell the user about remaining
	// background processes. The delay avoids a message about a process that is only flushing its
	// output.
	announceDelay = 200 * time.Millisecond
)

// supervisor is the parent of the command, and of the job's orphans.
type supervisor struct {
	Command
	requests   <-chan request
	interrupts chan os.Signal // buffers one SIGINT, as evidence that the user pressed Ctrl-C
	send       func(event)
	job        group
	pipe       *livenessPipe
	result     Result

	leaseEnd     time.Time
	exitedAt     time.Time // when the command exited; zero until then
	killAt       time.Time // zero until the job is being ended
	sentTerm     bool      // we have already forwarded a SIGTERM to the job
	spareDaemons bool      // do not signal processes in other Unix sessions
	announced    bool      // the event Waiting was sent
}

func (s *supervisor) run(start startRequest, lease time.Duration) {
	s.Command = start.Command
	s.leaseEnd = time.Now().Add(lease)
	// Signals must not kill or suspend the supervisor, so catch and discard them. Do not use
	// signal.Ignore, because the job would inherit that setting and ignore them too.
	catch(syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU)
	s.interrupts = catch(syscall.SIGINT)
	endSignal := watchEndSignals()
	children := catch(syscall.SIGCHLD)
	if errno := s.start(start.Foreground); errno != 0 {
		s.send(event{StartFailed: errno})
		return
	}
	// If we share the job's process group, a script's "kill 0" signals us too. We must not take
	// that signal for a system shutdown.
	inJobsGroup := ownGroup() == s.job
	s.send(event{Started: s.job})
	for s.step() {
		select {
		case <-children:
		case <-time.After(s.untilNextStep()):
		case r, open := <-s.requests:
			if !open { // the holder was killed
				s.requests = nil
				r.Stop = true
			}
			s.handle(r)
		}
	}
	// Report a termination signal that the supervisor itself received. A system shutdown signals
	// each process separately, so the job may exit with 0 before the main fenced process gets its
	// signal. The interrupted job would otherwise count as a success.
	if !inJobsGroup {
		s.result.AskedToEnd = cmp.Or(s.result.AskedToEnd, endSignal())
	}
	s.send(event{Done: &s.result})
}

func (s *supervisor) start(foreground bool) syscall.Errno {
	tty := openTerminal()
	defer tty.close()
	var errno syscall.Errno
	s.job, s.pipe, errno = startCommand(s.Command, foreground)
	if errno == 0 && tty != noTerminal {
		_ = syscall.Setpgid(0, int(s.job)) // join the command's group, to see a Ctrl-C even if the command catches it
	}
	return errno
}

// gotCtrlC reports whether the command, which has exited with status, received a Ctrl-C.
func (s *supervisor) gotCtrlC(status syscall.WaitStatus) bool {
	if status.Signaled() && status.Signal() == syscall.SIGINT && terminal(syscall.Stdin).foreground() == s.job {
		return true
	}
	if ownGroup() != s.job {
		return false
	}
	// Ctrl-C sends SIGINT to the whole process group, including us. The command may have exited
	// before our own signal handler ran, so wait for the handler.
	flushSignals()
	signal.Stop(s.interrupts) // waits for a signal that is on its way to the channel
	return len(s.interrupts) > 0
}

func (s *supervisor) handle(r request) {
	switch {
	case r.Lease > 0:
		s.leaseEnd = time.Now().Add(r.Lease)
	case r.Stop:
		s.end(Stopped)
	case r.Signal != 0:
		s.signal(r.Signal)
		mayMeanReload := r.Signal == syscall.SIGHUP && !s.exited()
		if !asksToEnd(r.Signal) || mayMeanReload {
			return
		}
		s.result.AskedToEnd = r.Signal
		if r.Signal == syscall.SIGTERM {
			s.sentTerm = true
		}
		if s.exited() && !s.ending() {
			// The command has exited, but we now cut its background processes short. Report the
			// signal, because the command's own status could suggest that all work finished.
			s.result.Code = ExitCode(r.Signal)
			s.endLeftovers()
		}
	}
}

func (s *supervisor) exited() bool { return !s.exitedAt.IsZero() }

func (s *supervisor) ending() bool { return !s.killAt.IsZero() }

// untilKill is the time until SIGKILL, for a job that is being ended.
func (s *supervisor) untilKill() time.Duration {
	return min(time.Until(s.killAt), time.Until(s.leaseEnd))
}

// step reaps children and sends any signal that is due. It reports whether any process of the job
// is left.
func (s *supervisor) step() bool {
	hasChildren := reap(s.observe)
	if s.exited() {
		left := s.leftovers(hasChildren)
		if left == "" {
			return false
		}
		if !s.announced && !s.ending() && time.Since(s.exitedAt) >= announceDelay {
			s.announced = true
			s.send(event{Waiting: left})
		}
	}
	if time.Until(s.leaseEnd) <= s.Grace && !s.ending() {
		s.end(LeaseEnding)
	}
	if s.ending() && s.untilKill() <= 0 {
		s.signal(syscall.SIGKILL)
	}
	return true
}

// untilNextStep returns how long the supervisor may sleep before it must call step again.
func (s *supervisor) untilNextStep() time.Duration {
	due := time.Until(s.leaseEnd) - s.Grace
	if s.ending() {
		due = s.untilKill()
	}
	if due <= 0 {
		return pollInterval / 10
	}
	if s.exited() { // poll for leftover processes with backoff, because reading /proc is expensive
		return min(due, max(pollInterval, min(time.Since(s.exitedAt)/10, 10*pollInterval)))
	}
	return due
}

// observe handles a change of a child's state.
func (s *supervisor) observe(pid int, status syscall.WaitStatus) {
	if pid != int(s.job) || s.exited() {
		return
	}
	if isSuspended(status) {
		s.send(event{Suspended: status.StopSignal()})
		return
	}
	s.exitedAt = time.Now()
	s.result.Code = status.ExitStatus()
	if status.Signaled() {
		s.result.Code = ExitCode(status.Signal())
	}
	s.result.OnlyJobGotCtrlC = s.gotCtrlC(status)
	_ = syscall.Setpgid(0, 0)
	s.send(event{Exited: true})
	endedBySignal := status.Signaled() && asksToEnd(status.Signal())
	cutShort := s.result.AskedToEnd != 0 || s.result.OnlyJobGotCtrlC || endedBySignal
	leftoversMustEnd := cutShort || s.KillLeftovers
	if !s.ending() && leftoversMustEnd {
		s.spareDaemons = !cutShort
		s.endLeftovers()
	}
}

// endLeftovers sends SIGTERM to the processes that have outlived the command, and schedules their
// SIGKILL. It skips SIGTERM if one was already forwarded, because many programs take a second
// SIGTERM as "quit now".
func (s *supervisor) endLeftovers() {
	s.killAt = time.Now().Add(s.KillAfter)
	if !s.sentTerm {
		s.signal(syscall.SIGTERM)
	}
	s.signal(syscall.SIGCONT)
}

// end tells the whole job to end, unless the job is already ending.
func (s *supervisor) end(cause Cause) {
	if s.ending() {
		return
	}
	s.result.EndedBy = cause
	s.killAt = time.Now().Add(s.KillAfter)
	s.signal(syscall.SIGTERM)
	s.signal(syscall.SIGCONT)
}

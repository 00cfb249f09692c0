//go:build linux || darwin

package child

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"
)

// Run starts c, and waits for the command and its background processes to end. It returns an error
// only if c could not be started.
func Run(c Command, control Control) (Result, error) {
	h := &holder{Control: control, tty: openTerminal()}
	defer h.tty.close()
	if hasChildren := reap(ignoreStatus); hasChildren { // usually false, which avoids a slow read of /proc
		h.inheritedChildren = descendants()
	}
	adoptOrphans()
	children := catch(syscall.SIGCHLD)
	defer signal.Stop(children)
	endSignal := watchEndSignals()
	conn, err := h.startSupervisor(c.Env)
	if err != nil {
		return Result{}, fmt.Errorf("%w: %w", ErrSupervisor, err)
	}
	defer func() { _ = conn.Close() }()
	// Do not let printing suspend us (SIGTTOU, in the background) or kill us (SIGPIPE). This must
	// come after startSupervisor, because child processes inherit ignored signals.
	signal.Ignore(syscall.SIGTTOU, syscall.SIGPIPE)
	// Give the job the terminal only if it is our stdin and stdout. In a pipeline or a script's
	// background step, other processes may need it.
	foreground := terminal(syscall.Stdin).isOurs() && terminal(syscall.Stdout).isOurs()
	if !foreground && h.tty != noTerminal {
		h.ctrlZ = catch(syscall.SIGTSTP)
	}
	h.send = newSender[request](conn)
	h.send(request{Start: &startRequest{c, foreground}, Lease: control.Remaining()})
	last := h.watch(receive[event](conn), children)
	defer h.tty.takeFrom(h.job)
	switch {
	case last.Done != nil:
		// The supervisor does not know of a signal that reached us too late to be forwarded. Add
		// that signal to the result, because it may be why the job ended.
		last.Done.AskedToEnd = cmp.Or(last.Done.AskedToEnd, endSignal())
		return h.complete(*last.Done), nil
	case last.StartFailed != 0:
		if foreground {
			h.tty.setForeground(ownGroup())
		}
		return Result{}, &fs.PathError{Op: "run", Path: c.Path, Err: last.StartFailed}
	}
	if found := h.killJob(); !found && h.job == 0 {
		return Result{}, ErrSupervisor
	}
	return Result{Code: ExitCode(syscall.SIGKILL), EndedBy: SupervisorKilled}, nil
}

// holder is the state of [Run] in the process that holds the lock.
type holder struct {
	Control
	tty   terminal
	ctrlZ <-chan os.Signal // receives SIGTSTP; nil without a terminal, or if the job started in the foreground
	// inheritedChildren are the descendants that this process had before it started the job, like
	// gzip in "fenced ... > >(gzip)". They must not be killed with the job.
	inheritedChildren tree
	supervisorPID     int
	job               group
	send              func(request)

	gotInterrupt, gotCtrlC bool
	lastTerm               time.Time
}

func (h *holder) startSupervisor(env []string) (*os.File, error) {
	self, err := executable()
	if err != nil {
		return nil, err
	}
	// Pass the socket's descriptor number to the supervisor as an argument. A fixed number such as
	// 3 could collide with a descriptor that the user passes to the job.
	ends, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		return nil, err
	}
	defer func() { _ = syscall.Close(ends[1]) }()
	syscall.CloseOnExec(ends[0])
	h.supervisorPID, err = syscall.ForkExec(self, []string{supervisorName, strconv.Itoa(ends[1])},
		&syscall.ProcAttr{Env: env, Files: []uintptr{0, 1, 2}, Sys: &syscall.SysProcAttr{Setpgid: true}})
	if err != nil {
		_ = syscall.Close(ends[0])
		return nil, err
	}
	return os.NewFile(uintptr(ends[0]), supervisorName), nil
}

// watch relays signals, renewals and stop requests to the supervisor, and handles its events. When
// the supervisor has exited, watch returns the last event.
func (h *holder) watch(events <-chan event, children <-chan os.Signal) (last event) {
	for stop := h.Stop; ; {
		select {
		case sig := <-h.Signals:
			h.forward(sig)
		case <-h.ctrlZ:
			h.send(request{Signal: syscall.SIGTSTP})
			h.suspend()
			h.send(request{Signal: syscall.SIGCONT})
		case <-stop:
			h.send(request{Stop: true})
			stop = nil
		case <-h.Renewed:
			h.send(request{Lease: h.Remaining()})
		case <-children:
			reap(func(pid int, status syscall.WaitStatus) { // if we are PID 1, this also reaps unrelated orphans
				if pid == h.supervisorPID && isSuspended(status) {
					_ = syscall.Kill(pid, syscall.SIGCONT)
				}
			})
		case e, open := <-events:
			if !open {
				return last
			}
			last = e
			h.handle(e)
		}
	}
}

func (h *holder) forward(sig os.Signal) {
	n, _ := sig.(syscall.Signal)
	if n == syscall.SIGINT {
		h.gotInterrupt = true
		if h.tty.isOurs() {
			h.gotCtrlC = true
		}
	}
	if n == syscall.SIGTERM { // drop a duplicate: timeout(1) signals its child, and then the child's group
		if time.Since(h.lastTerm) < 100*time.Millisecond {
			return
		}
		h.lastTerm = time.Now()
	}
	h.send(request{Signal: n})
}

func (h *holder) handle(e event) {
	switch {
	case e.Started != 0:
		h.job = e.Started
		// Send the remaining lease again. The first value did not account for the supervisor's
		// startup time.
		h.send(request{Lease: h.Remaining()})
	case e.Suspended != 0:
		h.relaySuspension(e.Suspended)
	case e.Exited:
		// Take the terminal back, so that Ctrl-C reaches us and we can end any remaining background
		// processes. They would ignore Ctrl-C themselves if a shell script started them.
		h.tty.takeFrom(h.job)
	case e.Waiting != "":
		go h.Waiting(e.Waiting) // printing may block, and must not delay lease updates
	}
}

// complete fills in the Ctrl-C fields of the supervisor's result. They depend on whether this
// process also received SIGINT.
func (h *holder) complete(r Result) Result {
	if h.gotInterrupt {
		r.OnlyJobGotCtrlC = false
	}
	diedOfInterrupt := h.gotInterrupt && r.Code == ExitCode(syscall.SIGINT)
	r.Interrupted = r.OnlyJobGotCtrlC || h.gotCtrlC || diedOfInterrupt
	return r
}

// killJob kills the job's processes after the supervisor has died. It reports whether it found any.
func (h *holder) killJob() (found bool) {
	h.job.signal(syscall.SIGKILL)
	for pause := time.Millisecond; ; pause = min(2*pause, time.Second) {
		reap(ignoreStatus)
		left := descendants().without(h.inheritedChildren.has)
		if len(left) == 0 {
			return found
		}
		if len(left) > 1 || left[0].pid != h.supervisorPID {
			found = true
		}
		left.kill()
		time.Sleep(pause)
	}
}

// relaySuspension makes the shell's job control work for the command, which sig has just stopped.
// The shell sees only this process, so we stop too, and resume the command after fg or bg.
func (h *holder) relaySuspension(sig syscall.Signal) {
	if h.tty == noTerminal {
		return
	}
	needsTerminal := sig == syscall.SIGTTIN || sig == syscall.SIGTTOU
	gotCtrlZ := sig == syscall.SIGTSTP && h.tty.foreground() == h.job
	if !needsTerminal && !gotCtrlZ {
		return
	}
	// We need not stop if the command is waiting for the terminal and we have it. We just hand the
	// terminal over below.
	if !needsTerminal || !h.tty.isOurs() {
		h.tty.takeFrom(h.job)
		ownGroup().signal(syscall.SIGTSTP)
		h.suspend()
	}
	if h.tty.isOurs() {
		h.tty.setForeground(h.job)
	}
	h.job.signal(syscall.SIGCONT)
}

// suspend completes a Ctrl-Z: it waits until this process has stopped and the shell has resumed it
// with fg or bg. SIGTSTP must already have been sent to this process.
func (h *holder) suspend() {
	// If we catch SIGTSTP, that signal does not stop us, and Go cannot restore its default action.
	// Send ourselves SIGTTIN, which also stops a process.
	if h.ctrlZ != nil {
		_ = syscall.Kill(os.Getpid(), syscall.SIGTTIN)
	}
	// The stop signal may go to another thread, so sleep to let it take effect. Waiting for SIGCONT
	// instead could hang forever: without a controlling shell, the kernel discards the stop signal,
	// and nobody sends SIGCONT.
	time.Sleep(200 * time.Millisecond)
	select {
	case <-h.ctrlZ:
	default:
	}
}

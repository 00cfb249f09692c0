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

// Run starts c and returns when its job has ended. An error says that c did not start.
func Run(c Command, control Control) (Result, error) {
	h := &holder{Control: control, tty: openTerminal()}
	defer h.tty.close()
	if hasChildren := reap(ignoreStatus); hasChildren { // rarely, and reading the process table is slow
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
	// Our own messages must neither stop nor end us. The job must not inherit that.
	signal.Ignore(syscall.SIGTTOU, syscall.SIGPIPE)
	// In a pipeline or the background of a script, others may need the terminal.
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
		last.Done.AskedToEnd = cmp.Or(last.Done.AskedToEnd, endSignal()) // the job may have ended before it was forwarded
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

// holder is the side of the process that has the lock.
type holder struct {
	Control
	tty               terminal
	ctrlZ             <-chan os.Signal // nil if the job began with the terminal
	inheritedChildren tree             // children from before exec, such as the gzip of > >(gzip)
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
	// The supervisor's end keeps its number, so that it displaces no descriptor of the user's.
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

// watch returns the supervisor's last event, when the supervisor has ended.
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
			reap(func(pid int, status syscall.WaitStatus) { // as PID 1, also the orphans of others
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
	if n == syscall.SIGTERM { // timeout(1) sends it twice: to its child, and then to the child's group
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
		h.send(request{Lease: h.Remaining()}) // the first has aged while the supervisor started
	case e.Suspended != 0:
		h.relaySuspension(e.Suspended)
	case e.Exited:
		h.tty.takeFrom(h.job) // background steps ignore Ctrl-C
	case e.Waiting != "":
		go h.Waiting(e.Waiting) // a full pipe must not hold up the lease
	}
}

// complete adds what only the holder knows to the supervisor's result.
func (h *holder) complete(r Result) Result {
	if h.gotInterrupt {
		r.OnlyJobGotCtrlC = false
	}
	diedOfInterrupt := h.gotInterrupt && r.Code == ExitCode(syscall.SIGINT)
	r.Interrupted = r.OnlyJobGotCtrlC || h.gotCtrlC || diedOfInterrupt
	return r
}

// killJob does the work of a supervisor that was killed. It reports whether it found a process.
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

// relaySuspension handles a command that job control has stopped. If it only needs the terminal and
// we have that, it gets it. Otherwise we stop too, so that the shell notices, until fg or bg.
func (h *holder) relaySuspension(sig syscall.Signal) {
	if h.tty == noTerminal {
		return
	}
	needsTerminal := sig == syscall.SIGTTIN || sig == syscall.SIGTTOU
	gotCtrlZ := sig == syscall.SIGTSTP && h.tty.foreground() == h.job
	if !needsTerminal && !gotCtrlZ {
		return
	}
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

// suspend follows a SIGTSTP to this process, and returns when the shell has resumed it.
func (h *holder) suspend() {
	if h.ctrlZ != nil { // Go cannot restore the default action of a signal that it has caught
		_ = syscall.Kill(os.Getpid(), syscall.SIGTTIN)
	}
	// Another thread may take the signal. There is no SIGCONT to wait for where no shell
	// controls us, because the kernel then drops the signal.
	time.Sleep(200 * time.Millisecond)
	select {
	case <-h.ctrlZ:
	default:
	}
}

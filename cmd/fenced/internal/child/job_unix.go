//go:build linux || darwin

package child

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// startCommand starts c in a process group of its own.
func startCommand(c Command, foreground bool) (group, *livenessPipe, syscall.Errno) {
	var m *livenessPipe
	if !c.KillLeftovers {
		m = newLivenessPipe()
		defer m.closeWriter()
	}
	attr := &syscall.ProcAttr{Env: c.Env, Files: []uintptr{0, 1, 2}, Sys: groupAttr()}
	attr.Sys.Foreground = foreground
	pid, err := syscall.ForkExec(c.Path, c.Args, attr)
	if errors.Is(err, syscall.ENOEXEC) && isText(c.Path) { // run a script without #! through sh, as shells and flock do
		pid, err = syscall.ForkExec("/bin/sh", append([]string{"sh", "--", c.Path}, c.Args[1:]...), attr)
	}
	if err != nil {
		errno, _ := errors.AsType[syscall.Errno](err)
		return 0, nil, cmp.Or(errno, syscall.EINVAL)
	}
	return group(pid), m, 0
}

func isText(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }()
	head := make([]byte, 256)
	n, _ := f.Read(head)
	line, _, _ := bytes.Cut(head[:n], []byte("\n"))
	return bytes.IndexByte(line, 0) < 0
}

// livenessPipe detects whether processes of the job are still running. They all inherit the write
// end, so the read end gets EOF once each has exited or closed its copy. On a nil *livenessPipe,
// isOpen returns false.
type livenessPipe struct{ reader, writer int }

func newLivenessPipe() *livenessPipe {
	var ends [2]int
	if syscall.Pipe(ends[:]) != nil {
		return nil
	}
	syscall.CloseOnExec(ends[0])
	_ = syscall.SetNonblock(ends[0], true)
	const aboveScripts = 100 // stay clear of the low descriptor numbers that shell scripts use
	high, err := unix.FcntlInt(uintptr(ends[1]), unix.F_DUPFD, aboveScripts)
	if err == nil {
		_ = syscall.Close(ends[1])
		ends[1] = high
	}
	return &livenessPipe{ends[0], ends[1]}
}

func (m *livenessPipe) closeWriter() {
	if m != nil {
		_ = syscall.Close(m.writer)
	}
}

// isOpen reports whether any process still has the writing end.
func (m *livenessPipe) isOpen() bool {
	if m == nil {
		return false
	}
	n, _ := syscall.Read(m.reader, make([]byte, 4096))
	return n != 0
}

// leftovers names the processes that we must still wait for after the command has exited. It
// returns "" if there are none.
func (s *supervisor) leftovers(hasChildren bool) string {
	if !canListProcesses() {
		remains := s.job.signal(0)
		if !remains && !s.ending() {
			remains = s.pipe.isOpen()
		}
		if remains {
			return "its background processes"
		}
		return ""
	}
	if !hasChildren {
		return ""
	}
	// This does not race with a child that exits right now: the child stays in /proc as a zombie
	// until we reap it.
	left := descendants()
	endsDaemons := s.ending() && !s.spareDaemons
	// Do not wait for daemons such as gpg-agent, unless we are terminating them. We recognize a
	// daemon because it leaves our Unix session and closes the pipe that it inherited.
	if !endsDaemons && !s.pipe.isOpen() {
		return left.inSession().String()
	}
	return cmp.Or(left.String(), "its background processes") // /proc may hide other users' processes
}

// signal sends sig to the job's processes, once each. It skips daemons in other Unix sessions,
// except for the signals that we use to end a job: SIGTERM, SIGCONT and SIGKILL. With
// s.spareDaemons, it always skips them.
func (s *supervisor) signal(sig syscall.Signal) {
	if sig == syscall.SIGKILL {
		_ = syscall.Setpgid(0, 0)
	}
	if !s.exited() || !canListProcesses() { // after the command has exited, its group ID may be reused
		s.job.signal(sig)
	}
	if sig == syscall.SIGUSR1 || sig == syscall.SIGUSR2 { // meant only for the command's process group
		return
	}
	targets := descendants()
	if s.spareDaemons || !slices.Contains([]syscall.Signal{syscall.SIGTERM, syscall.SIGCONT, syscall.SIGKILL}, sig) {
		targets = targets.inSession()
	}
	if sig == syscall.SIGKILL {
		targets.kill()
		return
	}
	signalled := map[group]bool{s.job: !s.exited()}
	// A nested "fenced run" forwards the signal to its own job. Skip that job, or it would get the
	// signal twice.
	for _, p := range targets.without(func(p process) bool { return p.name == supervisorName }) {
		if !signalled[p.group] {
			signalled[p.group] = true
			p.group.signal(sig)
		}
	}
}

// group is a process group, named by its leader. The zero group has no members.
type group int

func ownGroup() group { return group(syscall.Getpgrp()) }

// signal sends sig to the group, and reports whether any process received it.
func (g group) signal(sig syscall.Signal) bool { return g > 1 && syscall.Kill(-int(g), sig) == nil }

// reap calls report for each child that has exited or stopped, without blocking. It returns true if
// any child is left.
func reap(report func(pid int, status syscall.WaitStatus)) bool {
	for {
		var status syscall.WaitStatus
		switch pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG|syscall.WUNTRACED, nil); {
		case pid > 0:
			report(pid, status)
		case !errors.Is(err, syscall.EINTR):
			return err == nil
		}
	}
}

func ignoreStatus(int, syscall.WaitStatus) {}

// isSuspended reports whether the process is stopped. It avoids status.Stopped, which returns false
// for SIGSTOP on macOS.
func isSuspended(status syscall.WaitStatus) bool { return !status.Exited() && !status.Signaled() }

type process struct {
	pid, parent int
	group       group
	name        string
	sameSession bool // it is in our own Unix session
}

// tree is a list of processes in which parents come before their children.
type tree []process

// descendants returns the processes below this one. It is empty where they cannot be listed.
func descendants() tree {
	children := make(map[int]tree)
	for _, p := range listProcesses() {
		children[p.parent] = append(children[p.parent], p)
	}
	found := children[os.Getpid()]
	delete(children, os.Getpid())
	for i := 0; i < len(found); i++ {
		found = append(found, children[found[i].pid]...)
		delete(children, found[i].pid) // a PID that is reused while we read /proc could form a cycle
	}
	return found
}

func (t tree) has(p process) bool {
	return slices.ContainsFunc(t, func(other process) bool { return other.pid == p.pid })
}

// without leaves out the processes for which skip is true, and their descendants.
func (t tree) without(skip func(process) bool) (kept tree) {
	skipped := make(map[int]bool)
	for _, p := range t {
		skipped[p.pid] = skipped[p.parent] || skip(p)
		if !skipped[p.pid] {
			kept = append(kept, p)
		}
	}
	return kept
}

func (t tree) inSession() tree {
	return slices.DeleteFunc(slices.Clone(t), func(p process) bool { return !p.sameSession })
}

// kill sends SIGKILL to each process, parents first, so that no script survives its child and
// starts its next step.
func (t tree) kill() {
	for _, p := range t {
		_ = syscall.Kill(p.pid, syscall.SIGKILL)
	}
}

// String names the first few processes.
func (t tree) String() string {
	const most = 3
	var names []string
	for _, p := range t[:min(len(t), most)] {
		names = append(names, fmt.Sprintf("%s (pid %d)", p.name, p.pid))
	}
	if len(t) > most {
		names = append(names, fmt.Sprintf("and %d more", len(t)-most))
	}
	return strings.Join(names, ", ")
}

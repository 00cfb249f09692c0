//go:build linux || darwin

package child

import (
	"bytes"
	"cmp"
	"errors"
	"os"
	"slices"
	"syscall"
)

// startCommand starts c in a process group of its own.
func startCommand(c Command, foreground bool) (group, *marker, syscall.Errno) {
	var m *marker
	if !c.KillLeftovers {
		m = newMarker()
		defer m.closeWriter()
	}
	attr := &syscall.ProcAttr{Env: c.Env, Files: []uintptr{0, 1, 2}, Sys: groupAttr()}
	attr.Sys.Foreground = foreground
	pid, err := syscall.ForkExec(c.Path, c.Args, attr)
	if errors.Is(err, syscall.ENOEXEC) && isText(c.Path) { // a script without #!, as shells and flock run it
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

// marker is a pipe whose writing end the job inherits, as it would the descriptor of flock.
// A nil *marker is never open.
type marker struct{ reader, writer int }

func newMarker() *marker {
	var ends [2]int
	if syscall.Pipe(ends[:]) != nil {
		return nil
	}
	syscall.CloseOnExec(ends[0])
	_ = syscall.SetNonblock(ends[0], true)
	const aboveScripts = 100 // scripts choose low numbers for descriptors of their own
	high, _, errno := syscall.Syscall(syscall.SYS_FCNTL, uintptr(ends[1]), syscall.F_DUPFD, aboveScripts)
	if errno == 0 {
		_ = syscall.Close(ends[1])
		ends[1] = int(high)
	}
	return &marker{ends[0], ends[1]}
}

func (m *marker) closeWriter() {
	if m != nil {
		_ = syscall.Close(m.writer)
	}
}

// isOpen reports whether any process still has the writing end.
func (m *marker) isOpen() bool {
	if m == nil {
		return false
	}
	n, _ := syscall.Read(m.reader, make([]byte, 4096))
	return n != 0
}

// leftovers names the processes that keep the job going after its command, or returns "". A daemon
// such as gpg-agent does not: it has left the session, and closed the marker.
func (s *supervisor) leftovers(hasChildren bool) string {
	if !canListProcesses() {
		remains := s.job.signal(0)
		if !remains && !s.ending() {
			remains = s.marker.isOpen()
		}
		if remains {
			return "its background processes"
		}
		return ""
	}
	if !hasChildren {
		return ""
	}
	// A child that ends during the scan stays visible until the next step reaps it.
	left := descendants()
	endsDaemons := s.ending() && !s.spareDaemons
	if !endsDaemons && !s.marker.isOpen() {
		return left.inSession().String()
	}
	return cmp.Or(left.String(), "its background processes") // /proc may hide those of other users
}

// signal sends sig once to each process that it concerns.
func (s *supervisor) signal(sig syscall.Signal) {
	if sig == syscall.SIGKILL {
		_ = syscall.Setpgid(0, 0)
	}
	if !s.exited() || !canListProcesses() { // later its number may name another group
		s.job.signal(sig)
	}
	if sig == syscall.SIGUSR1 || sig == syscall.SIGUSR2 { // these are for the command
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
	// The holder of a nested run forwards the signal to its own job.
	for _, p := range targets.without(func(p process) bool { return p.name == supervisorName }) {
		if !signalled[p.group] {
			signalled[p.group] = true
			p.group.signal(sig)
		}
	}
}

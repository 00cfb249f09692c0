//go:build linux || darwin

package child

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
)

// group is a process group, named by its leader. The zero group has no members.
type group int

func ownGroup() group { return group(syscall.Getpgrp()) }

// signal reports whether any process was there to get sig.
func (g group) signal(sig syscall.Signal) bool { return g > 1 && syscall.Kill(-int(g), sig) == nil }

// reap reports each child that has ended or stopped, and then whether any child is left.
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

// isSuspended is status.Stopped, which macOS denies for SIGSTOP.
func isSuspended(status syscall.WaitStatus) bool { return !status.Exited() && !status.Signaled() }

type process struct {
	pid, parent int
	group       group
	name        string
	sameSession bool // as this process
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
		delete(children, found[i].pid) // a number that is reused during the scan could form a cycle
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

// kill goes from parents to children, so that no script starts its next step.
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

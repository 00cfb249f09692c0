//go:build linux || darwin

package child

import (
	"errors"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"
	"time"
)

// Notify catches the signals that [Run] forwards. Ignored ones stay ignored, as under nohup.
func Notify() (<-chan os.Signal, error) {
	forwarded := []os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2}
	signals := make(chan os.Signal, len(forwarded))
	for _, sig := range forwarded {
		if !signal.Ignored(sig) {
			signal.Notify(signals, sig)
		}
	}
	return signals, nil
}

// Run starts c, forwards signals to its group, and returns its exit code. It ends the group when
// stop is closed, and what is left of it when c exits. An error says that c did not start.
func Run(c Command, signals <-chan os.Signal, stop <-chan struct{}) (int, error) {
	runtime.LockOSThread() // Pdeathsig follows the thread
	defer runtime.UnlockOSThread()
	tty := openTerminal()
	defer tty.close()
	cmd := &exec.Cmd{
		Path: c.Path, Args: c.Args, Env: append(os.Environ(), c.Env...),
		Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, SysProcAttr: groupAttr(),
	}
	// In a pipeline or the background of a script, others may need the terminal.
	interactive := terminal(syscall.Stdin).isOurs() && terminal(syscall.Stdout).isOurs()
	cmd.SysProcAttr.Foreground = interactive
	err := cmd.Start()
	// Our own messages must neither stop nor end us. The child must not inherit that.
	signal.Ignore(syscall.SIGTTOU, syscall.SIGPIPE)
	if err != nil {
		if interactive {
			tty.setForeground(ownGroup())
		}
		return 0, err
	}
	j := &job{group: group(cmd.Process.Pid), tty: tty, killAfter: c.KillAfter}
	defer tty.takeFrom(j.group)
	status := j.supervise(signals, stop)
	j.endGroup()
	if status.Signaled() {
		return ExitCode(status.Signal()), nil
	}
	return status.ExitStatus(), nil
}

// group is a process group, named by its leader.
type group int

func ownGroup() group { return group(syscall.Getpgrp()) }

// signal reports whether any process was there to get sig.
func (g group) signal(sig syscall.Signal) bool { return syscall.Kill(-int(g), sig) == nil }

type job struct {
	group     group
	tty       terminal
	killAfter time.Duration
	overdue   chan struct{} // nil until SIGTERM was sent; closed killAfter later
}

// supervise returns when the group's leader has ended.
func (j *job) supervise(signals <-chan os.Signal, stop <-chan struct{}) syscall.WaitStatus {
	changes := watch(int(j.group))
	var kill <-chan struct{}
	for {
		select {
		case sig := <-signals:
			n, _ := sig.(syscall.Signal)
			j.group.signal(n)
		case <-stop:
			j.terminate()
			stop, kill = nil, j.overdue
		case <-kill:
			j.group.signal(syscall.SIGKILL)
			kill = nil
		case status := <-changes:
			if status.Exited() || status.Signaled() {
				return status
			}
			j.tty.relayStop(j.group, status.StopSignal())
		}
	}
}

// watch reports each stop of a child, which exec.Cmd.Wait hides, and then its end.
func watch(pid int) <-chan syscall.WaitStatus {
	changes := make(chan syscall.WaitStatus)
	go func() {
		for {
			var status syscall.WaitStatus
			if _, err := syscall.Wait4(pid, &status, syscall.WUNTRACED, nil); errors.Is(err, syscall.EINTR) {
				continue
			} else if err != nil {
				panic(err) // nothing else waits for our child
			}
			if changes <- status; status.Exited() || status.Signaled() {
				return
			}
		}
	}()
	return changes
}

func (j *job) terminate() {
	if j.overdue == nil {
		j.overdue = make(chan struct{})
		time.AfterFunc(j.killAfter, func() { close(j.overdue) })
		j.group.signal(syscall.SIGTERM)
		j.group.signal(syscall.SIGCONT)
	}
}

// endGroup ends the processes that have outlived the leader.
func (j *job) endGroup() {
	for j.terminate(); j.group.signal(0); {
		_, _ = syscall.Wait4(-int(j.group), nil, syscall.WNOHANG, nil) // they are ours if we are PID 1
		select {
		case <-j.overdue:
			j.group.signal(syscall.SIGKILL)
			return
		case <-time.After(10 * time.Millisecond):
		}
	}
}

package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"
)

// children runs functions on an OS thread that never exits. Workers must be started there, because
// Linux sends Pdeathsig when the parent thread exits, not the parent process.
var children = make(chan func())

func init() {
	go func() {
		runtime.LockOSThread()
		for f := range children {
			f()
		}
	}()
}

func spawn(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	result := make(chan error, 1)
	children <- func() { result <- cmd.Start() }
	return <-result
}

// stop sends SIGSTOP to p. Signals are asynchronous, so it then waits until every thread of p has
// stopped.
func stop(ctx context.Context, p *os.Process) error {
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	for !stopped(p.Pid) {
		if err := wait(ctx, 100*time.Microsecond); err != nil {
			return err
		}
	}
	return nil
}

func stopped(pid int) bool {
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	if err != nil {
		return true
	}
	for _, thread := range threads {
		b, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%s/stat", pid, thread.Name()))
		if err != nil {
			continue
		}
		i := bytes.LastIndexByte(b, ')') // the format is "tid (name) state …"
		if i >= 0 && i+2 < len(b) && !bytes.ContainsRune([]byte("TZX"), rune(b[i+2])) {
			return false
		}
	}
	return true
}

func resume(p *os.Process) error { return p.Signal(syscall.SIGCONT) }

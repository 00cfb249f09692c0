package testenv

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
)

// starter is one OS thread that starts every child and never ends. The kernel
// sends Pdeathsig when the *thread* that forked ends, and Go ends threads.
var starter = sync.OnceValue(func() chan<- func() {
	work := make(chan func())
	go func() {
		runtime.LockOSThread()
		for f := range work {
			f()
		}
	}()
	return work
})

// startChild starts cmd so that it is killed when this process ends.
func startChild(cmd *exec.Cmd) error {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	// In a session of its own a child gets no interrupt from the terminal. Where Linux shares
	// the CPU between sessions, it also gets as much as a Postgres backend, which is one too.
	cmd.SysProcAttr.Setsid = true
	result := make(chan error, 1)
	starter() <- func() { result <- cmd.Start() }
	return <-result
}

// children returns the processes that pid has started.
func children(pid int) (pids []int) {
	// each thread lists the children it made
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, list := range lists {
		b, _ := os.ReadFile(list) // the thread may have ended
		pids = append(pids, parsePIDs(b)...)
	}
	return pids
}

// alive is false for a zombie: it has ended and only waits for its parent.
func alive(pid int) bool {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return false
	}
	i := bytes.LastIndexByte(b, ')') // "pid (name) state …"
	return i >= 0 && i+2 < len(b) && b[i+2] != 'Z' && b[i+2] != 'X'
}

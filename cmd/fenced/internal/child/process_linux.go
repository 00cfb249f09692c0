package child

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// groupAttr returns attributes that start the command in its own process group, and kill it if the
// supervisor dies.
func groupAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

// executable returns a path to the running binary that works even if an upgrade has replaced the
// file.
func executable() (string, error) {
	const self = "/proc/self/exe"
	if _, err := os.Stat(self); err == nil {
		return self, nil
	}
	return os.Executable()
}

func setName(name string) { _ = os.WriteFile("/proc/self/comm", []byte(name), 0) }

// adoptOrphans makes this process the parent of every descendant whose own parent ends.
func adoptOrphans() { _ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }

// flushSignals waits until the Go runtime has handled any pending SIGTERM or lower-numbered signal,
// such as SIGINT. It gives up after a second.
func flushSignals() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	echo := make(chan os.Signal, 1)
	signal.Notify(echo, syscall.SIGVTALRM)
	defer signal.Stop(echo)
	await := func(sendErr error) {
		if sendErr == nil {
			select {
			case <-echo:
			case <-ctx.Done():
			}
		}
	}
	// Send ourselves the otherwise unused SIGVTALRM as a marker. The kernel delivers lower-numbered
	// signals first, so once the marker arrives, those are no longer pending.
	await(syscall.Kill(os.Getpid(), syscall.SIGVTALRM))
	// Another thread may still be inside a signal handler. A thread runs one handler at a time, so
	// send each thread a marker too.
	threads, _ := os.ReadDir("/proc/self/task")
	for _, thread := range threads {
		id, _ := strconv.Atoi(thread.Name())
		await(syscall.Tgkill(os.Getpid(), id, syscall.SIGVTALRM))
	}
}

// canListProcesses reports whether /proc is mounted and belongs to our own PID namespace.
var canListProcesses = sync.OnceValue(func() bool {
	self, _ := os.Readlink("/proc/self")
	return self == strconv.Itoa(os.Getpid())
})

func listProcesses() (all []process) {
	if !canListProcesses() {
		return nil
	}
	session, _ := unix.Getsid(0)
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		if _, err := strconv.Atoi(entry.Name()); err != nil {
			continue
		}
		stat, _ := os.ReadFile("/proc/" + entry.Name() + "/stat") // the process may be gone
		if p, ok := parseStat(string(stat), session); ok {
			all = append(all, p)
		}
	}
	return all
}

// parseStat reads "pid (name) state parent group session …". The name may contain anything.
func parseStat(stat string, ownSession int) (p process, ok bool) {
	start, end := strings.IndexByte(stat, '('), strings.LastIndexByte(stat, ')')
	if start < 0 || end < start {
		return p, false
	}
	var state string
	var session int
	_, err := fmt.Sscan(stat[:start]+stat[end+1:], &p.pid, &state, &p.parent, &p.group, &session)
	p.name = stat[start+1 : end]
	p.sameSession = session == ownSession
	return p, err == nil && p.pid > 0
}

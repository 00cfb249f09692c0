//go:build linux || darwin

package child

import (
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"
	"unsafe"
)

// Notify catches the signals that [Run] forwards. A signal that is already ignored, such as SIGHUP
// under nohup, stays ignored.
func Notify() (<-chan os.Signal, error) {
	return catch(syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2), nil
}

func catch(wanted ...os.Signal) chan os.Signal {
	signals := make(chan os.Signal, len(wanted))
	for _, sig := range wanted {
		if !signal.Ignored(sig) {
			signal.Notify(signals, sig)
		}
	}
	return signals
}

// watchEndSignals starts catching SIGINT, SIGQUIT and SIGTERM. The returned function, which may be
// called only once, returns the first signal caught, or 0.
func watchEndSignals() func() syscall.Signal {
	ends := catch(syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM)
	return func() syscall.Signal {
		flushSignals()
		signal.Stop(ends) // waits for a signal that is on its way to the channel
		close(ends)
		sig, _ := (<-ends).(syscall.Signal)
		return sig
	}
}

// asksToEnd reports whether sig is one of the usual termination signals.
func asksToEnd(sig syscall.Signal) bool {
	return slices.Contains([]syscall.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGKILL}, sig)
}

// Interrupt kills this process with SIGINT, so that a calling shell script or loop stops too.
//
// The calling shell must also receive SIGINT itself. If the shell has missed the Ctrl-C
// ([Result].OnlyJobGotCtrlC), set wholeGroup to signal our whole process group.
//
// Interrupt is a no-op in PID 1, which cannot kill itself.
func Interrupt(wholeGroup bool) {
	if os.Getpid() == 1 {
		return
	}
	signal.Reset(syscall.SIGINT)
	if wholeGroup {
		ownGroup().signal(syscall.SIGINT)
	} else {
		_ = syscall.Kill(os.Getpid(), syscall.SIGINT)
	}
	time.Sleep(time.Second) // wait to be killed: the signal may be delivered to another thread
}

// terminal is a file descriptor for job control. Setting its foreground group is a no-op unless it
// refers to the controlling terminal.
type terminal int

const noTerminal terminal = -1

func openTerminal() terminal {
	fd, err := syscall.Open("/dev/tty", syscall.O_RDWR|syscall.O_CLOEXEC, 0)
	if err != nil {
		return noTerminal
	}
	return terminal(fd)
}

func (t terminal) close() { _ = syscall.Close(int(t)) }

func (t terminal) ioctl(request uintptr, g group) group {
	id := int32(g)
	_, _, _ = syscall.Syscall(syscall.SYS_IOCTL, uintptr(t), request, uintptr(unsafe.Pointer(&id)))
	return group(id)
}

func (t terminal) foreground() group { return t.ioctl(syscall.TIOCGPGRP, -1) }

func (t terminal) setForeground(g group) { t.ioctl(syscall.TIOCSPGRP, g) }

func (t terminal) isOurs() bool { return t.foreground() == ownGroup() }

func (t terminal) takeFrom(g group) {
	if t.foreground() == g {
		t.setForeground(ownGroup())
	}
}

//go:build linux || darwin

package child

import (
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

// Notify catches the signals that [Run] forwards. Ignored ones stay ignored, as under nohup.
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

// asksToEnd reports whether sig is how people and service managers end a job.
func asksToEnd(sig syscall.Signal) bool {
	return slices.Contains([]syscall.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGKILL}, sig)
}

// Interrupt ends this process by SIGINT. A shell stops its script or loop only if its child ended
// that way, and if it got the signal too: wholeGroup sees to that, after a [Result] with OnlyJobGotCtrlC.
// Interrupt returns in PID 1, which no signal of its own can end.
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
	<-time.After(time.Second) // another thread may take the signal
}

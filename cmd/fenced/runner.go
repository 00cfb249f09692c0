package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"time"

	"github.com/fenced-go/fenced/cmd/fenced/internal/child"
	"github.com/fenced-go/fenced/cmd/fenced/internal/runlog"
	"github.com/fenced-go/fenced/fencedlock"
)

// stopInterval is how often a run looks whether fenced release has asked it to stop.
const stopInterval = time.Second

// runner is one call of fenced run.
type runner struct {
	*servers
	*runFlags
	name string

	lock     *fencedlock.Lock
	renewed  chan struct{}
	leaseEnd atomic.Pointer[time.Time]
	record   runlog.Run
}

func (r *runner) run(ctx context.Context, argv []string) error {
	err := r.runJob(ctx, argv)
	if r.record.Fence == 0 {
		r.recordEarlyFailure(ctx, err)
	}
	return err
}

func (r *runner) runJob(ctx context.Context, argv []string) error {
	env, err := r.newEnvironment()
	if err != nil {
		return err
	}
	path, err := lookPath(argv[0]) // a typo must not wait for the lock
	if err != nil {
		return cannotStart(err)
	}
	signals, err := child.Notify()
	if err != nil {
		return err
	}
	if err := r.acquireUntilSignal(ctx, signals); err != nil {
		return r.abandon(ctx, err)
	}
	command := child.Command{Path: path, Args: argv, KillAfter: r.killAfter, KillLeftovers: r.killLeftovers}
	command.Grace = min(r.killAfter, r.lockOptions.TTL/4) // leaves time to retry a renewal
	if command.Env, err = env.with(r.lock.Fence()); err != nil {
		return r.abandon(ctx, err)
	}
	r.recordStart(ctx)
	if err := r.lock.Err(); err != nil {
		exit := &exitError{code: exitLost, err: err}
		r.recordEnd(ctx, exit)
		return r.abandon(ctx, exit)
	}
	result, stopCause, err := r.supervise(ctx, command, signals)
	if err != nil {
		exit := cannotStart(err)
		r.recordEnd(ctx, exit)
		return r.abandon(ctx, exit)
	}
	exit := r.finish(ctx, result, stopCause)
	if env.withPGOptions && !result.Interrupted && (exit.code != 0 || !r.quiet) {
		r.warnOfPooler(ctx)
	}
	return exit
}

// lookPath finds a command as execvp does, also through "." in PATH and without a PATH.
func lookPath(name string) (string, error) {
	if _, hasPath := os.LookupEnv("PATH"); !hasPath && !strings.Contains(name, "/") {
		for _, dir := range []string{"/bin/", "/usr/bin/"} {
			if path, err := exec.LookPath(dir + name); err == nil {
				return path, nil
			}
		}
	}
	path, err := exec.LookPath(name)
	if errors.Is(err, exec.ErrDot) {
		return path, nil
	}
	return path, err
}

// abandon ends a run whose command has not started.
func (r *runner) abandon(ctx context.Context, err error) error {
	if r.lock != nil {
		_ = r.lock.ReleaseNow(ctx) // or it expires
	}
	return err
}

func cannotStart(err error) *exitError {
	switch {
	case errors.Is(err, child.ErrSupervisor):
		return &exitError{code: exitOwnError, err: err}
	case errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist):
		return &exitError{code: exitNotFound, err: err}
	}
	return &exitError{code: exitCannotRun, err: err}
}

// notef is warnf for what is normal.
func (r *runner) notef(format string, args ...any) {
	if !r.quiet {
		warnf(format, args...)
	}
}

// supervise runs the job. stopCause is what made this process stop it, if anything did.
func (r *runner) supervise(ctx context.Context, command child.Command, signals <-chan os.Signal) (result child.Result, stopCause *exitError, err error) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	go r.awaitStopRequest(ctx, stop)
	go func() {
		select {
		case <-r.lock.Done():
			stop(&exitError{code: exitLost, err: r.explainLoss(r.lock.Err())})
		case <-ctx.Done():
		}
	}()
	if r.maxHold > 0 {
		tooLong := &exitError{code: exitMaxHold, err: fmt.Errorf("--max-hold of %v has passed", r.maxHold)}
		defer time.AfterFunc(r.maxHold, func() { stop(tooLong) }).Stop()
	}
	result, err = child.Run(command, child.Control{
		Signals: signals, Stop: ctx.Done(), Remaining: r.remaining, Renewed: r.renewed,
		Waiting: func(processes string) {
			r.notef("the command has exited; keeping the lock and waiting for %s; see --kill-leftovers", processes)
		},
	})
	stopCause, _ = errors.AsType[*exitError](context.Cause(ctx))
	return result, stopCause, err
}

// remaining is how long the job may run without another renewal. The rest is for SIGKILL to work.
func (r *runner) remaining() time.Duration {
	left := r.lock.Remaining()
	if left > 0 {
		r.leaseEnd.Store(new(time.Now().Add(left)))
	}
	return left - min(r.lockOptions.TTL/20, 500*time.Millisecond)
}

func (r *runner) awaitStopRequest(ctx context.Context, stop context.CancelCauseFunc) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(stopInterval):
		}
		if requested, _ := r.runs(r.name).StopRequested(ctx, r.lock.Fence().ID); requested { // renewals report outages
			stop(&exitError{code: exitLost, err: errors.New("the lock was released by force")})
		}
	}
}

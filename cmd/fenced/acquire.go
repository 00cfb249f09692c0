package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/fenced-go/fenced/cmd/fenced/internal/child"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// acquireUntilSignal sets r.lock, perhaps also with an error. nil means that the command should run.
func (r *runner) acquireUntilSignal(ctx context.Context, signals <-chan os.Signal) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		err = r.acquireUnlessDone(ctx)
	}()
	select {
	case sig := <-signals:
		cancel()
		<-done
		return &exitError{code: child.ExitCode(sig), interrupted: sig == os.Interrupt}
	case <-done:
		if held, ok := errors.AsType[*fencedlock.HeldError](err); ok {
			r.notef("%s", nameFlags(held.Error()))
			return &exitError{code: int(r.heldCode)}
		}
		return err
	}
}

func (r *runner) acquireUnlessDone(ctx context.Context) error {
	r.lockOptions.Logger, r.lockOptions.Hooks = slog.New(&terseLog{Handler: stderrLogger().Handler(), printed: map[string]time.Time{}}), r.hooks()
	if err := r.connect(ctx); err != nil {
		return err
	}
	if err := r.skipIfDone(ctx); err != nil { // a finished job needs no lock
		return err
	}
	if err := r.acquire(ctx); err != nil {
		return err
	}
	return r.skipIfDone(ctx)
}

func (r *runner) acquire(ctx context.Context) (err error) {
	if r.noWait {
		r.lock, err = r.locker.TryAcquire(ctx, r.name, &r.acquireOptions)
		return err
	}
	if r.wait > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, r.wait, fmt.Errorf("--wait of %v has passed", r.wait))
		defer cancel()
	}
	r.lock, err = r.locker.Acquire(ctx, r.name, &r.acquireOptions)
	return err
}

func (r *runner) hooks() *fencedlock.Hooks {
	return &fencedlock.Hooks{
		Contended: func(_ context.Context, held *fencedlock.HeldError) {
			switch {
			case r.noWait:
			case held.Legacy:
				r.notef("waiting for %q, held by the owner of --legacy-key", r.name)
			default:
				r.notef("waiting for %q, held by %s with fence %d", r.name, held.Label, held.FenceID)
			}
		},
		Renewed: func(context.Context, fencedstore.Fence, time.Duration) {
			select {
			case r.renewed <- struct{}{}:
			default:
			}
		},
	}
}

// terseLog prints each message of the Locker at most once a minute. It drops the one about a lost
// lock, which the run's last message explains.
type terseLog struct {
	slog.Handler
	mu      sync.Mutex
	printed map[string]time.Time
}

// Handle implements slog.Handler.
func (h *terseLog) Handle(ctx context.Context, record slog.Record) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if record.Message == "fencedlock: lost" || time.Since(h.printed[record.Message]) < time.Minute {
		return nil
	}
	h.printed[record.Message] = time.Now()
	return h.Handler.Handle(ctx, record)
}

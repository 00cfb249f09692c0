package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/fenced-go/fenced/fencedlock/internal/retry"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/refusals"
)

// Elect makes one of several processes the leader. It is [Locker.Do] in a loop: it waits for
// resource, calls fn while it holds the lock, and campaigns again after every loss. It returns when
// ctx ends or fn resigns. MaxWait does not apply.
//
// fn should return soon after its context ends. If the lock was lost, Elect ignores fn's result and
// campaigns again. If fn returns while the lock is held, it has resigned: Elect releases the lock
// and returns fn's error. So handle temporary failures, such as a database that is down, inside fn.
//
// The lock is also lost if one of its stores no longer accepts its fence, as after fenced raise,
// fenced forget or a restore. A tenth of the TTL after a write with that fence was refused, Elect
// asks the lock's stores. If one of them refuses, the term ends with the reason [Forced]. So fn may
// just log its errors. If fn returns an error that wraps a refusal, it has resigned. Elect sees only the
// refusals that [fencedstore.Observe] sees: not those of claims, or of a child process.
// List each store in Stores: a Claimer of yours that calls several stores, and returns at the first
// refusal, hides the others from the question.
//
// All candidates must use the same Redis and Prefix. Otherwise each Redis has a leader, and the
// leaders keep ending each other's terms.
//
// Elect keeps trying, with a backoff, while Redis is unreachable or refuses a login that has worked
// before, and while a store fails to claim, even for a missing schema. It reports the reason to
// Options.Logger and Hooks.AcquireFailed. It returns at once if retries cannot help: on any other
// [ErrConfig], and on [ErrInvalidArgument], [ErrUnexpectedReply] and [ErrClosed]. If ctx ends during
// a campaign, the error matches ctx.Err.
func (l *Locker) Elect(ctx context.Context, resource string, opts *AcquireOptions, fn func(ctx context.Context, f fencedstore.Fence) error) error {
	if fn == nil {
		return invalid("fn", "is nil")
	}
	for try := 1; ; try++ {
		k, err := l.acquireOne(ctx, resource, opts, waitForElection)
		switch {
		case err == nil:
			t := k.lead(ctx, fn)
			err = t.err()
			if !errors.Is(t.release, ErrLost) || errors.Is(t.release, ErrClosed) {
				return err
			}
			refusedEarly := errors.Is(t.release, errClaimLost) && k.lease.Age() < k.lease.Terms().TTL
			if !refusedEarly { // otherwise the next term may be refused too
				try = 1
			}
		case isPermanent(err), errors.Is(err, ctx.Err()):
			return err
		default:
			l.opts.Logger.WarnContext(ctx, "fencedlock: campaign failed, trying again", "resource", resource, "err", err)
		}
		if stopped := l.sleep(ctx, retry.Backoff(try)); stopped != nil {
			return joinErrors("elect", resource, stopped, err)
		}
	}
}

// isPermanent reports whether trying again is of no use. A login that has worked before may work again.
func isPermanent(err error) bool {
	if errors.Is(err, ErrConfig) && isLoginRefused(err) {
		return false
	}
	return errors.Is(err, ErrConfig) || errors.Is(err, ErrInvalidArgument) || errors.Is(err, ErrUnexpectedReply) || errors.Is(err, ErrClosed)
}

var errClaimLost = errors.New("a store no longer accepts the leader's fence, as after fenced raise, fenced forget or a restore, " +
	"or if a program with another Redis or prefix locks the same name")

// lead is work for a term of Elect, which also ends if a store no longer accepts the fence.
func (k *Lock) lead(ctx context.Context, fn func(ctx context.Context, f fencedstore.Fence) error) workResult {
	t := k.work(ctx, func(ctx context.Context, f fencedstore.Fence) error {
		stop := watchTerm(ctx, k)
		defer stop()
		return fn(ctx, f)
	})
	if refusals.Is(t.work) && errors.Is(t.release, errClaimLost) {
		t.release = nil // fn has resigned, however long it took to return
	}
	return t
}

// termWatcher ends a term whose fence one of the lock's stores no longer accepts. It sends nothing
// until a write is refused.
type termWatcher struct {
	lock *Lock
	// refusals has one refusal that is yet to be checked. Further ones are dropped.
	refusals chan error
	// sameID is a refusal by a mark with the fence's own ID, or nil. It takes a closer check, so it
	// is never dropped.
	sameID atomic.Pointer[error]
}

// watchTerm runs a termWatcher until ctx ends or stop is called. ctx is a context of k.
func watchTerm(ctx context.Context, k *Lock) (stop func()) {
	w := &termWatcher{lock: k, refusals: make(chan error, 1)}
	ctx, cancel := context.WithCancel(ctx)
	stopObserving := fencedstore.Observe(fencedstore.Observer{WriteRefused: w.add})
	go w.run(ctx)
	return func() {
		stopObserving()
		cancel()
	}
}

// add also takes the refusal of a nested lock, because a store names only one fence of a write.
func (w *termWatcher) add(ctx context.Context, f fencedstore.Fence, refusal error) {
	own := w.lock.fence
	if f != own && fencedstore.LeaseOf(ctx, own) == nil {
		return
	}
	if _, mark, _ := refusals.As(refusal); mark == own.ID {
		w.sameID.Store(new(refusal))
	}
	select {
	case w.refusals <- refusal:
	default:
	}
}

func (w *termWatcher) run(ctx context.Context) {
	for {
		select {
		case refusal := <-w.refusals:
			w.check(ctx, refusal)
		case <-ctx.Done():
			return
		}
	}
}

// check asks until the stores have answered. The pause before each try gives the leader time to
// resign, and limits the requests of a leader that tolerates the refusals of another store.
func (w *termWatcher) check(ctx context.Context, refusal error) {
	k := w.lock
	for retry.Sleep(k.lease.Terms().TTL/10, ctx.Done(), nil) {
		if sameID := w.sameID.Load(); sameID != nil {
			refusal = *sameID
		}
		lost, err := w.claimLost(ctx, refusal)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			k.events().log(slog.LevelWarn, "a write was refused, and the leader's claim cannot be checked", k.fence.ID, slog.Any("err", err))
		case lost:
			// Only the text is kept: a leader that returns its context's cause has not resigned.
			k.lease.Revoke(fmt.Errorf("%w: %s", errClaimLost, refusal.Error()))
			return
		default:
			return
		}
	}
}

// claimLost returns after ClaimTimeout even if a store ignores its context.
func (w *termWatcher) claimLost(ctx context.Context, refusal error) (bool, error) {
	k := w.lock
	if err := k.Renew(ctx); err != nil { // a deposed leader must not claim
		return false, err
	}
	go k.events().Renewed(k.fence.ID, k.Remaining()) // in place of the scheduled renewal, which is now postponed
	ctx, cancel := context.WithTimeout(ctx, k.locker.opts.ClaimTimeout)
	defer cancel()
	_, mark, _ := refusals.As(refusal)
	var lost bool
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		lost, err = refusals.ClaimLost(ctx, k.stores, k.fence, mark)
	}()
	select {
	case <-done:
		return lost, err
	case <-ctx.Done():
		return false, ctx.Err()
	}
}

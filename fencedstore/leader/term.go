package leader

import (
	"context"
	"errors"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/bridge"
	"github.com/fenced-go/fenced/internal/errclass"
	"github.com/fenced-go/fenced/internal/owners"
	"github.com/fenced-go/fenced/internal/spent"
)

// run calls fn with a context that carries f, and that ends when f is spent.
func (l *Fencer) run(ctx context.Context, f fencedstore.Fence, fn func(ctx context.Context, f fencedstore.Fence) error) error {
	term, s := l.takeSignal(ctx)
	defer l.idleSignal.Store(s)
	owners.Add(f.Holder, s)
	defer owners.Remove(f.Holder)

	term = l.newContext(term, f)
	var err error
	bridge.RunLocked(ctx, term, l.stores, func() { err = fn(term, f) })
	if !spent.Is(f.Holder) {
		return err
	}
	if !errors.Is(err, fencedstore.ErrUnknownOutcome) {
		err = errors.Join(err, errTermSpent)
	}
	return errclass.HideCanceled(ctx, err)
}

var errTermSpent = &fencedstore.UnknownOutcomeError{Op: "a write", Err: errors.New("the leader's term has ended")}

// signal ends the context of a leader's function. It ends with the leadership, or when a fence is
// spent, but not when the function returns.
type signal struct {
	leadership <-chan struct{} // the Done of the parent of ctx
	ctx        context.Context //nolint:containedctx // only its Done and Err are used
	cancel     context.CancelCauseFunc
}

// EndAsSpent implements owners.Owner.
func (s *signal) EndAsSpent() { s.cancel(errTermSpent) }

// takeSignal returns a child of ctx, and the signal that ends it. A signal stays in memory until the
// leadership ends. So consecutive calls share one signal, or a long term would collect many.
func (l *Fencer) takeSignal(ctx context.Context) (context.Context, *signal) {
	if s := l.idleSignal.Swap(nil); s != nil && s.leadership == ctx.Done() && s.ctx.Err() == nil {
		return signalContext{ctx, s}, s
	}
	s := &signal{leadership: ctx.Done()}
	s.ctx, s.cancel = context.WithCancelCause(ctx)
	return s.ctx, s
}

// signalContext has the values and the deadline of its Context, and ends with its signal.
type signalContext struct {
	context.Context //nolint:containedctx // it is a context itself

	signal *signal
}

// Done implements context.Context.
func (c signalContext) Done() <-chan struct{} { return c.signal.ctx.Done() }

// Err implements context.Context.
func (c signalContext) Err() error { return c.signal.ctx.Err() }

// Value implements context.Context. Package context asks it for the nearest cancelable context, to
// find a cause or to attach a child. That must be the signal's.
func (c signalContext) Value(key any) any {
	if ofSignal := c.signal.ctx.Value(key); ofSignal == any(c.signal.ctx) {
		return ofSignal
	}
	return c.Context.Value(key)
}

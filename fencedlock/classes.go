package fencedlock

import (
	"context"
	"errors"
	"fmt"

	"github.com/fenced-go/fenced/internal/errclass"
)

// This file makes the error of a call that runs a function, so that each class means one thing.

// workResult holds the errors of the caller's function and of the release that followed.
type workResult struct{ work, release error }

// err returns the error of the call, which has got ctx from its caller.
func (t workResult) err(ctx context.Context) error {
	switch {
	case t.work == nil:
		return lossWithoutCanceled(ctx, t.release)
	case t.release == nil || errors.Is(t.work, t.release):
		return lossWithoutCanceled(ctx, t.work)
	}
	return lossWithoutCanceled(ctx, fmt.Errorf("%w; %w", t.work, t.release))
}

// errInMode is err for a call that may be a try. The caller of a try reads ErrHeld as "the function
// has not run", so the ErrHeld of a lock inside the function must not match.
func (t workResult) errInMode(ctx context.Context, mode waitMode) error {
	if mode == noWait {
		return errclass.Hide[*HeldError](t.err(ctx), ErrHeld)
	}
	return t.err(ctx)
}

// lossWithoutCanceled hides the context.Canceled that the loss of a lock has caused.
func lossWithoutCanceled(ctx context.Context, err error) error {
	if errors.Is(err, ErrLost) {
		return errclass.HideCanceled(ctx, err)
	}
	return err
}

// notRun returns the error of a call whose acquire or claim has failed with err.
func notRun(ctx context.Context, err error) error {
	return errclass.HideUnknownOutcome(lossWithoutCanceled(ctx, err))
}

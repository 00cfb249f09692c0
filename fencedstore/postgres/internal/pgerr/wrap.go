package pgerr

import (
	"context"
	"errors"
	"fmt"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/internal/bridge"
)

// Wrap wraps err of a call that certainly had no effect.
func Wrap(ctx context.Context, op string, f fencedstore.Fence, err error) error {
	if r, ok := errors.AsType[*refusal](AsUnfencedError(err)); ok {
		if isDoTxMisuse(ctx, r) {
			return &fencedstore.ArgumentError{Package: string(Package), Name: "ctx", Reason: doTxMisuseReason, Err: r}
		}
		return storekit.ExplainReleased(ctx, f, observe(ctx, op, r))
	}
	return Package.Wrap(ctx, op, f, asLockTableError(err))
}

const doTxMisuseReason = "belongs to DoTx, whose fence works only in its transaction: use the tx that its function gets," +
	" or fencedstore.WithoutFences for work that is not part of it"

// isDoTxMisuse reports whether err refuses the fence that DoTx has put into ctx. The database knows
// only the secret copy.
func isDoTxMisuse(ctx context.Context, err error) bool {
	reused, ok := errors.AsType[*fencedstore.FenceReusedError](err)
	return ok && bridge.IsForOneTx(fencedstore.LeaseOf(ctx, reused.Fence))
}

// WrapOutcome wraps err, which may be nil, of a call that may have had an effect. For sent, see
// [NotCommitted].
func WrapOutcome(ctx context.Context, op string, f fencedstore.Fence, err error, sent bool) error {
	switch {
	case err == nil:
		return nil
	case NotCommitted(err, sent):
		return Wrap(ctx, op, f, err)
	}
	return observe(ctx, op, &fencedstore.UnknownOutcomeError{Op: op, Fence: f, Err: storekit.WithCause(ctx, err)})
}

// WrapStatement is [WrapOutcome] for a statement of the caller's, or its commit. An error that only
// says why the statement failed stays the driver's own.
func WrapStatement(ctx context.Context, op string, f fencedstore.Fence, err error, sent bool) error {
	if err == nil || !NotCommitted(err, sent) {
		return WrapOutcome(ctx, op, f, err, sent)
	}
	return wrapRefusal(ctx, op, f, err)
}

// WrapBegin is [WrapStatement] for BEGIN and its guard, which commit nothing.
func WrapBegin(ctx context.Context, f fencedstore.Fence, err error) error {
	return wrapRefusal(ctx, "begin", f, err)
}

func wrapRefusal(ctx context.Context, op string, f fencedstore.Fence, err error) error {
	if _, refused := errors.AsType[*refusal](AsUnfencedError(err)); refused {
		return Wrap(ctx, op, f, err)
	}
	return storekit.WithCause(ctx, asLockTableError(err))
}

// WrapCommit wraps err, which may be nil, of a transaction's end. sent says that COMMIT was sent.
func WrapCommit(ctx context.Context, op string, f fencedstore.Fence, err error, sent bool) error {
	if err != nil && !sent {
		return Wrap(ctx, op, f, err)
	}
	return WrapStatement(ctx, op, f, err, true)
}

// observe reports the error of a write to the observers, and returns it.
func observe(ctx context.Context, op string, err error) error {
	if op == "claim" {
		return err
	}
	return fencedstore.ReportWrite(ctx, err)
}

// Call names a call that has no fence.
type Call string

// Wrap wraps err of a call that had no effect.
func (c Call) Wrap(ctx context.Context, err error) error {
	return fmt.Errorf("postgres: %s: %w", c, storekit.WithCause(ctx, AsUnfencedError(err)))
}

// WrapCommit is the function [WrapCommit] for a call without a fence.
func (c Call) WrapCommit(ctx context.Context, err error, sent bool) error {
	switch {
	case err == nil:
		return nil
	case !sent || NotCommitted(err, true):
		return c.Wrap(ctx, err)
	}
	return c.Wrap(ctx, fencedstore.ReportWrite(ctx, &fencedstore.UnknownOutcomeError{Op: "commit", Err: err}))
}

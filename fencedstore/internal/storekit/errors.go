package storekit

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// Package is the name of an adapter, with which its errors begin.
type Package string

// Invalid returns the error for a bad argument or option.
func (p Package) Invalid(name, reason string) error {
	return &fencedstore.ArgumentError{Package: string(p), Name: name, Reason: reason}
}

// Wrap names the call that failed with err.
func (p Package) Wrap(ctx context.Context, op string, f fencedstore.Fence, err error) error {
	return ExplainReleased(ctx, f, fmt.Errorf("%s: %s with %v: %w", p, op, f, WithCause(ctx, err)))
}

// ExplainReleased adds advice to err of a call with f, if ctx has outlived the lock of f.
func ExplainReleased(ctx context.Context, f fencedstore.Fence, err error) error {
	if lease := fencedstore.LeaseOf(ctx, f); lease == nil || !lease.Released() {
		return err
	}
	return fmt.Errorf("%w; the context's lock was already released: wait for the lock's work before you release it;"+
		" only for work that is not part of it, use fencedstore.WithoutFences", err)
}

// CheckDuration returns an error if the option d is set, and less than a millisecond.
func (p Package) CheckDuration(name string, d time.Duration) error {
	if d != 0 && d < time.Millisecond {
		return p.Invalid(name, fmt.Sprintf("is %v, less than a millisecond", d))
	}
	return nil
}

// CheckContext returns an error if ctx is nil or has ended.
func (p Package) CheckContext(ctx context.Context) error {
	if ctx == nil {
		return p.Invalid("ctx", "is nil")
	}
	return WithCause(ctx, ctx.Err())
}

// CheckCall returns an error if a fence is invalid, or if ctx is nil or has ended.
func (p Package) CheckCall(ctx context.Context, op string, fences ...fencedstore.Fence) error {
	for _, f := range fences {
		if err := f.Validate(); err != nil {
			return err
		}
		if err := p.CheckContext(ctx); err != nil {
			return p.Wrap(ctx, op, f, err)
		}
	}
	return nil
}

// WithCause adds to err why ctx ended, unless err already says so. Both may be nil.
func WithCause(ctx context.Context, err error) error {
	if ctx == nil || err == nil {
		return err
	}
	cause := fencedstore.Cause(ctx)
	if cause == nil || errors.Is(err, cause) {
		return err
	}
	return fmt.Errorf("%w (%w)", err, cause)
}

// WithContextErr is [WithCause], and also adds ctx.Err. It is for the error of a transaction that ctx
// has ended, which database/sql and some drivers report without ctx.Err. err may be nil.
func WithContextErr(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if ended := ctx.Err(); ended != nil && !errors.Is(err, ended) {
		err = fmt.Errorf("%w (%w)", err, ended)
	}
	return WithCause(ctx, err)
}

// IsNil reports whether v is nil, or a nil pointer of any type.
func IsNil(v any) bool {
	return v == nil || (reflect.ValueOf(v).Kind() == reflect.Pointer && reflect.ValueOf(v).IsNil())
}

// RefusedCopy is the cause of an unknown outcome whose retry got refusal. It keeps only the text,
// because the class of a refusal says that nothing happened.
func RefusedCopy(refusal error) error {
	return errors.New("a retry was refused, but the first attempt may have succeeded: " + refusal.Error())
}

// AlsoMatch returns an error with the text of err, in which errors.Is and errors.As find both err
// and hidden.
func AlsoMatch(err, hidden error) error { return &alsoMatch{err, hidden} }

type alsoMatch struct{ err, hidden error }

func (e *alsoMatch) Error() string   { return e.err.Error() }
func (e *alsoMatch) Unwrap() []error { return []error{e.err, e.hidden} }

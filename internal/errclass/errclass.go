// Package errclass keeps an error from matching a class that its receiver would misread.
package errclass

import (
	"context"
	"errors"

	"github.com/fenced-go/fenced/fencedstore"
)

// Hide returns err with its text and its other classes. But errors.Is does not find class in the
// result, and errors.As does not find Details, the type that describes class. err may be nil.
func Hide[Details error](err, class error) error {
	if !errors.Is(err, class) {
		return err
	}
	return &hidingError[Details]{err, class}
}

// HideUnknownOutcome is for the error of an acquire or a claim, in a call that runs a function. The
// caller would read ErrUnknownOutcome as "a write of the function may have happened".
func HideUnknownOutcome(err error) error {
	return Hide[*fencedstore.UnknownOutcomeError](err, fencedstore.ErrUnknownOutcome)
}

// HideCanceled is for the error of a call whose lock or term has ended. The caller would read
// context.Canceled as its own shutdown, so the class stays only if ctx, the caller's context, was
// canceled.
func HideCanceled(ctx context.Context, err error) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return err
	}
	return Hide[noDetails](err, context.Canceled)
}

type noDetails struct{ error }

// hidingError has no Unwrap, through which errors.Is and errors.As would reach the hidden class.
type hidingError[Details error] struct{ err, class error }

func (e *hidingError[Details]) Error() string { return e.err.Error() }

// Is delegates to errors.Is, except for the hidden class.
func (e *hidingError[Details]) Is(target error) bool {
	return target != e.class && errors.Is(e.err, target)
}

// As delegates to errors.As, except for the details of the hidden class.
func (e *hidingError[Details]) As(target any) bool {
	_, wantsDetails := target.(*Details)
	return !wantsDetails && errors.As(e.err, target)
}

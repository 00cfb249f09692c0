package remote

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/fenced-go/fenced/fencedstore"
)

// OneWrite returns a child of ctx whose requests are all attempts at the same write. Once an
// attempt has had an unknown outcome, the refusal of a later attempt is a
// [fencedstore.ErrUnknownOutcome] too.
//
// Use it with a client that retries above the fenced transport or interceptor, such as resty. Such
// a client returns only its last error, which would say that nothing was written.
//
// Retries below the fenced transport, as in httpfence.NewClient(retrying.StandardClient(), origin),
// do not need OneWrite.
func OneWrite(ctx context.Context) context.Context {
	if ctx == nil {
		return nil // the request will report the nil context
	}
	return context.WithValue(ctx, writeKey{}, new(writeState))
}

type writeKey struct{}

// writeState records whether any attempt under one OneWrite context had an unknown outcome. Its
// methods accept a nil receiver, for requests without OneWrite.
type writeState struct{ unknown atomic.Bool }

func writeStateOf(ctx context.Context) *writeState {
	if ctx == nil {
		return nil
	}
	w, _ := ctx.Value(writeKey{}).(*writeState)
	return w
}

func (w *writeState) observe(err error) {
	if w != nil && errors.Is(err, fencedstore.ErrUnknownOutcome) {
		w.unknown.Store(true)
	}
}

func (w *writeState) mayBeApplied() bool { return w != nil && w.unknown.Load() }

package remote

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/fenced-go/fenced/fencedstore"
)

// OneWrite returns a child of ctx whose requests all count as attempts at the same write. Use it
// with a retrying client that wraps the fenced transport or interceptor, such as resty. It prevents
// this mistake:
//
//  1. The first attempt writes, but its response is lost.
//  2. The client retries, and the retry is refused as stale.
//  3. The client returns only the refusal, so the caller believes that nothing was written.
//
// With OneWrite, once an attempt has had an unknown outcome, every later refusal becomes a
// [fencedstore.ErrUnknownOutcome].
//
// OneWrite is not needed if the fenced transport wraps the retrying client, as in
// httpfence.NewClient(retrying.StandardClient(), origin).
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

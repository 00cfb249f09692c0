package remote

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/fenced-go/fenced/internal/outlive"
	"github.com/fenced-go/fenced/internal/spent"
)

// Outlive returns the context in which to send a write. Cutting a write would end its locks, so
// that context ends a second after ctx. It ends at once unless isSent returns true, which is called
// on another goroutine when ctx ends. ctx must not be nil, and must not have ended.
//
// Send timeout as [TimeoutHeader], unless it is empty. Call stop when the request is over.
//
// Do not use Outlive for a stream, whose sender may cancel ctx to keep a part from counting as the whole.
func Outlive(ctx context.Context, isSent func() bool) (_ context.Context, timeout string, stop func() bool) {
	if deadline, ok := ctx.Deadline(); ok {
		// Round up, so that the handler's context does not end before the caller's.
		timeout = strconv.FormatInt(max(time.Until(deadline).Milliseconds(), 0)+1, 10)
	}
	ctx, stop = outlive.Context(ctx, outlive.WriteGrace, isSent)
	return ctx, timeout, stop
}

// WithTimeout gives a handler's context the deadline of the request's [TimeoutHeader], so that the
// handler can fail while its caller still listens. It ignores an empty or invalid header. ctx must
// not be nil.
//
// Call stop when the handler has ended. isCut reports whether the deadline may have cut the handler's work
// short. The transport then sends a timeout, because handlers answer a cut in any way, or just return.
// Callers retry after a timeout, so two things differ if the handler may have written below [Serve]:
// a deliberate success stays, and any other request must not be settled.
func WithTimeout(ctx context.Context, header string) (_ context.Context, stop func() (isCut, mayHaveWritten bool)) {
	if header == "" {
		return ctx, neverCut
	}
	ms, err := strconv.ParseUint(header, 10, 32)
	if err != nil {
		return ctx, neverCut
	}
	ctx, cancel := context.WithTimeout(ctx, time.Duration(ms)*time.Millisecond)
	watched := &watchedContext{Context: ctx}
	return watched, func() (isCut, mayHaveWritten bool) {
		cancel()
		isCut = watched.isHeeded.Load() && errors.Is(ctx.Err(), context.DeadlineExceeded)
		return isCut, spent.MayHaveWritten(ctx)
	}
}

func neverCut() (isCut, mayHaveWritten bool) { return false, false }

// watchedContext records whether a handler can have noticed the end of its context.
type watchedContext struct {
	context.Context
	isHeeded atomic.Bool
}

// Done implements context.Context.
func (c *watchedContext) Done() <-chan struct{} {
	c.isHeeded.Store(true)
	return c.Context.Done()
}

// Err implements context.Context.
func (c *watchedContext) Err() error {
	err := c.Context.Err()
	if err != nil {
		c.isHeeded.Store(true)
	}
	return err
}

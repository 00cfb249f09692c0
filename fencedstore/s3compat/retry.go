package s3compat

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/fenced-go/fenced/fencedstore/internal/guard"
)

const (
	// maxTries bounds the tries of a request, unless they fail in an outage. The pauses in
	// between add up to about a second.
	maxTries = 8
	// minRate is how fast data has to move, in bytes a second. A request that is
	// slower is taken for one whose connection is dead.
	minRate = 64 << 10
	// maxJoin is for how many bytes a store is given time to join the parts of an upload.
	// AWS speaks of minutes.
	maxJoin = 600 * minRate
)

// retry calls try until it succeeds or fails for good. It waits out an outage until ctx ends
// or SettleTimeout has passed.
func (s *Store) retry(ctx context.Context, try func() error) error {
	var err error
	end := time.Now().Add(s.opts.SettleTimeout)
	for i := 0; i < maxTries || s.outage(err) && time.Now().Before(end); i++ {
		if over := s.pause(ctx, i); over != nil {
			if inconsistent(err) {
				return over // too few reads have confirmed it
			}
			return errors.Join(over, err)
		}
		if err = try(); !repeatable(err) {
			break
		}
	}
	return err
}

// repeatable reports whether a request which failed with err may succeed a moment later.
func repeatable(err error) bool {
	switch {
	case inconsistent(err):
		return true
	case errors.Is(err, ErrVersion), errors.Is(err, ErrConditionsUnsupported):
		return false
	}
	c := classify(err)
	return c == again || c == ambiguous
}

// inconsistent reports whether a read was answered with something torn or outdated.
func inconsistent(err error) bool {
	return errors.Is(err, ErrCorrupt) || errors.Is(err, ErrRegisterGone)
}

// outage reports whether a repeatable error says that the store is down or overloaded. An
// endpoint that has never answered is more likely misspelt.
func (s *Store) outage(err error) bool {
	status, code := statusOf(err)
	switch {
	case inconsistent(err), unsent(err) && !dialing(err):
		return false
	case status == 0:
		return s.reached.Load()
	}
	return overloaded(status, code)
}

// timeFor is how long one request with size bytes of data may take. It does not
// look at how the data moves: what a transport has read of a body may still wait in
// its buffers, which hold megabytes.
func (s *Store) timeFor(size int64) time.Duration {
	return s.opts.AttemptTimeout + time.Duration(size/minRate)*time.Second
}

// repeat is retry for a request with size bytes of data. Each try has a time limit; in the
// SDK it would last as long as its connection.
func (s *Store) repeat(ctx context.Context, size int64, try func(ctx context.Context) error) error {
	return s.retry(ctx, func() error {
		within, cancel := context.WithTimeout(ctx, s.timeFor(size))
		defer cancel()
		return try(within)
	})
}

// transfer is repeat for a request that sends data. It empties data.
func (s *Store) transfer(ctx context.Context, data *bytes.Buffer, try func(ctx context.Context, body []byte) error) error {
	body, tries := data.Bytes(), 0
	err := s.repeat(ctx, int64(len(body)), func(ctx context.Context) error {
		tries++
		return try(ctx, body)
	})
	if err == nil && tries == 1 {
		data.Reset()
	} else {
		*data = bytes.Buffer{} // the transport may still read what it could not send
	}
	return err
}

// Pauses before a repetition are random, up to a bound that doubles.
const (
	firstPause = 4 * time.Millisecond
	longPause  = 500 * time.Millisecond
)

// pause waits before attempt i; the first comes at once, and none after ctx.
func (s *Store) pause(ctx context.Context, i int) error {
	if i > 0 {
		bound := min(firstPause<<min(i, 10), longPause)
		timer := time.NewTimer(bound/2 + rand.N(bound/2))
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
		}
	}
	if err := ended(ctx); err != nil {
		return guard.WithCause(ctx, err)
	}
	return nil
}

// ended is the error of a context whose time is over, also when its timer has not fired
// yet.
func ended(ctx context.Context) error {
	if deadline, ok := ctx.Deadline(); ok && ctx.Err() == nil && !time.Now().Before(deadline) {
		return context.DeadlineExceeded
	}
	return ctx.Err()
}

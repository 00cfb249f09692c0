package s3compat

import (
	"context"
	"errors"

	"github.com/fenced-go/fenced/fencedstore"
)

// maxLosses bounds how often a claim or a commit may lose to others.
const maxLosses = 1000

// Claim implements [fencedstore.Claimer]. It reads the register and writes it again under
// f. Commits of older holders are conditional on an earlier version, so that none
// succeeds once Claim has returned. If older holders keep committing first, Claim tries
// again until it succeeds, ctx ends, or it has lost a thousand times: an [ErrContended].
//
// Claim creates a missing register, unless this Store has seen it before: that is an
// [ErrRegisterGone].
func (s *Store) Claim(ctx context.Context, f fencedstore.Fence) error {
	const op = "claim"
	if err := s.writable(ctx, f); err != nil {
		return s.failed(op, f, err)
	}
	sess, err := s.begin(ctx, f.Resource)
	if err != nil {
		return s.failed(op, f, err)
	}
	defer s.end(sess)
	sess.state = state{}
	st, err := s.read(ctx, f.Resource)
	for i := 0; err == nil && i < maxLosses; i++ {
		if err = claimable(f, st.env); err != nil {
			return s.failed(op, f, err)
		}
		st, err = s.swap(ctx, op, f, st, st.env.next(f, s.now()))
		if err == nil {
			s.keep(sess, st)
			return s.failed(op, f, claimable(f, st.env))
		}
		if errors.Is(err, errLost) {
			err = nil
		}
	}
	return s.failed(op, f, givenUp(ctx, err))
}

// givenUp is the error of a claim or a commit that stops trying: err, which alone says
// whether the last attempt had an effect, or ErrContended if others always came first.
func givenUp(ctx context.Context, err error) error {
	if err == nil {
		return ErrContended
	}
	return withCause(ctx, err)
}

// claimable refuses a claim of f over env.
func claimable(f fencedstore.Fence, env *envelope) error {
	switch {
	case env == nil || env.Fence < f.ID:
		return nil
	case env.Fence > f.ID:
		return &fencedstore.StaleError{Fence: f, Newest: env.Fence}
	case env.Holder != hashed(f):
		return &fencedstore.FenceReusedError{Fence: f}
	}
	return nil
}

// guard refuses a commit of f over env.
func guard(f fencedstore.Fence, env *envelope) error {
	switch {
	case env == nil:
		return &fencedstore.NotClaimedError{Fence: f}
	case env.Fence < f.ID:
		return &fencedstore.NotClaimedError{Fence: f, Newest: env.Fence}
	}
	return claimable(f, env)
}

// writable is what every fenced call checks before it sends anything.
func (s *Store) writable(ctx context.Context, f fencedstore.Fence) error {
	if err := f.Validate(); err != nil {
		return err
	}
	if s.opts.ReadOnly {
		return ErrReadOnly
	}
	return live(ctx)
}

// failed is fail about the register of f.
func (s *Store) failed(op string, f fencedstore.Fence, err error) error {
	return s.fail(op, s.registerKey(f.Resource), f, err)
}

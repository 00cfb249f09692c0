package s3compat

import (
	"context"
	"errors"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// maxLosses bounds how often a claim or a commit may lose to others.
const maxLosses = 1000

// Claim implements [fencedstore.Claimer]. It reads the register and writes it again under
// f. Commits of older holders are conditional on an earlier version, so that none
// succeeds once Claim has returned. If older holders keep committing first, Claim asks them
// to pause, and tries again until it succeeds, ctx ends, or it has lost a thousand times: an
// [ErrContended].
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
	s.keep(sess, state{})
	var noticed time.Time
	st, err := s.read(ctx, f.Resource)
	for i := 0; err == nil && i < maxLosses; i++ {
		if err = checkClaim(f, st.reg); err != nil {
			return s.failed(op, f, err)
		}
		if i >= noticeAfter && time.Since(noticed) >= noticeInterval {
			s.leaveNotice(ctx, f)
			noticed = time.Now()
		}
		st, err = s.swap(ctx, op, f, st, s.newDraft(st, f))
		if err == nil {
			s.keep(sess, st)
			return s.failed(op, f, checkClaim(f, st.reg))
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
	return guard.WithCause(ctx, err)
}

// checkClaim refuses a claim of f over reg.
func checkClaim(f fencedstore.Fence, reg *register.Register) error {
	if reg == nil || reg.Fence < f.ID {
		return nil
	}
	return checkWrite(f, reg)
}

// checkWrite refuses a commit of f over reg.
func checkWrite(f fencedstore.Fence, reg *register.Register) error {
	switch {
	case reg == nil:
		return guard.Refusal(f, 0)
	case reg.Fence != f.ID || reg.Holder != register.HolderHash(f):
		return guard.Refusal(f, reg.Fence)
	}
	return nil
}

// writable is what every fenced call checks before it sends anything.
func (s *Store) writable(ctx context.Context, f fencedstore.Fence) error {
	if err := f.Validate(); err != nil {
		return err
	}
	if s.opts.ReadOnly {
		return ErrReadOnly
	}
	return pkg.CheckContext(ctx)
}

// failed is fail about the register of f.
func (s *Store) failed(op string, f fencedstore.Fence, err error) error {
	return s.fail(op, s.registerKey(f.Resource), f, err)
}

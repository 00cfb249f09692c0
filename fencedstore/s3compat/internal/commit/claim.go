package commit

import (
	"context"
	"errors"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3err"
)

// MaxLosses bounds how often a claim or a commit may lose to others.
const MaxLosses = 1000

// Claim writes the register of f's resource again under f, or creates it.
func (r *Registers) Claim(ctx context.Context, f fencedstore.Fence) error {
	sess, err := r.sessions.begin(ctx, f.Resource)
	if err != nil {
		return err
	}
	defer r.sessions.end(sess)
	r.sessions.keep(sess, State{})
	var noticed time.Time
	st, err := r.Read(ctx, f.Resource)
	for i := 0; err == nil && i < MaxLosses; i++ {
		if err = checkClaim(f, st.Register); err != nil {
			return err
		}
		if i >= noticeAfter && time.Since(noticed) >= noticeInterval {
			r.leaveNotice(ctx, f)
			noticed = time.Now()
		}
		st, err = r.swap(ctx, "claim", f, st, r.newDraft(st, f))
		if err == nil {
			r.sessions.keep(sess, st)
			return checkClaim(f, st.Register)
		}
		if errors.Is(err, errLost) {
			err = nil
		}
	}
	return givenUp(ctx, err)
}

// givenUp is the error of a claim or a commit that stops trying: err, which alone says
// whether the last attempt had an effect, or ErrContended if others always came first.
func givenUp(ctx context.Context, err error) error {
	if err == nil {
		return s3err.ErrContended
	}
	return guard.WithCause(ctx, err)
}

// checkClaim refuses a claim of f over reg.
func checkClaim(f fencedstore.Fence, reg *register.Register) error {
	if reg == nil || reg.Fence < f.ID {
		return nil
	}
	return CheckWrite(f, reg)
}

// CheckWrite refuses a commit of f over reg.
func CheckWrite(f fencedstore.Fence, reg *register.Register) error {
	switch {
	case reg == nil:
		return guard.Refusal(f, 0)
	case reg.Fence != f.ID || reg.Holder != register.HolderHash(f):
		return guard.Refusal(f, reg.Fence)
	}
	return nil
}

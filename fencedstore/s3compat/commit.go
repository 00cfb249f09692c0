package s3compat

import (
	"context"
	"errors"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// change is one step of a write. It may be applied several times, each time to another draft.
type change func(ctx context.Context, d *register.Draft) error

// current returns the register for a change by f, as remembered or read now. The caller
// must have the session's turn.
func (s *Store) current(ctx context.Context, sess *session, f fencedstore.Fence) (st state, remembered bool, err error) {
	if st, ok := s.known(sess, f); ok {
		return st, true, nil
	}
	st, err = s.refresh(ctx, sess, f)
	return st, false, err
}

// refresh reads the register, and returns it if f may change it. The caller must have the
// session's turn.
func (s *Store) refresh(ctx context.Context, sess *session, f fencedstore.Fence) (state, error) {
	st, err := s.read(ctx, f.Resource)
	if err != nil {
		return state{}, err
	}
	s.keep(sess, st)
	return st, checkWrite(f, st.reg)
}

// peek is only a look, before work that a commit will check. It waits for the turn only if it
// has to read.
func (s *Store) peek(ctx context.Context, f fencedstore.Fence) (state, error) {
	sess := s.enter(f.Resource)
	defer s.leave(sess)
	if st, ok := s.known(sess, f); ok {
		return st, nil
	}
	if _, err := s.begin(ctx, f.Resource); err != nil {
		return state{}, err
	}
	defer s.end(sess)
	st, _, err := s.current(ctx, sess, f)
	return st, err
}

// committer makes one version of the register from writes with the same fence. When another
// writer of that tenure came first, it applies them to that one's version.
type committer struct {
	s      *Store
	sess   *session // whose turn it has
	op     string
	f      fencedstore.Fence
	writes []*write // those that have not failed by themselves

	base       state
	remembered bool // base was not read for this commit, and may be outdated
}

// run returns the result of the writes that remain.
func (c *committer) run(ctx context.Context) (err error) {
	c.base, c.remembered, err = c.s.current(ctx, c.sess, c.f)
	var missing missingObjects
	for i := 0; err == nil && i < maxLosses; i++ {
		err = c.attempt(ctx)
		switch {
		case err == nil:
			return nil
		case errors.Is(err, errLost):
			err = checkWrite(c.f, c.base.reg)
		case errors.Is(err, errOutdated), missing.mayBeReplaced(err):
			c.base, err = c.s.refresh(ctx, c.sess, c.f)
		}
		c.remembered = false
	}
	return givenUp(ctx, err)
}

// attempt tries to commit over base. The session remembers the register unless it is not known
// what has become of it.
func (c *committer) attempt(ctx context.Context) error {
	defer c.sess.streak.committed()
	if c.s.claimWaits(ctx, c.sess, c.f) {
		return c.s.giveWay(ctx, c.f)
	}
	draft, err := c.draft(ctx)
	if err != nil || len(c.writes) == 0 {
		return err
	}
	st, err := c.s.swap(ctx, c.op, c.f, c.base, draft)
	switch {
	case err == nil, errors.Is(err, errLost):
		c.base = st
		c.s.keep(c.sess, st)
	case errors.Is(err, fencedstore.ErrUnknownOutcome):
		c.s.keep(c.sess, state{})
	}
	return err
}

// errOutdated says that the register has to be read again before a commit.
var errOutdated = errors.New("s3compat: the remembered register may be outdated")

// draft applies the writes to base. A write that fails gets its error and is left out.
func (c *committer) draft(ctx context.Context) (*register.Draft, error) {
	d := c.s.newDraft(c.base, c.f)
	for i := 0; i < len(c.writes); i++ {
		err := c.writes[i].apply(ctx, d)
		if err == nil {
			continue
		}
		if _, ok := errors.AsType[*missingError](err); ok {
			return nil, err
		}
		if c.remembered && errors.Is(err, fencedstore.ErrNotFound) {
			return nil, errOutdated // another Store with this fence may have put it
		}
		c.writes[i].err = err
		c.writes = append(c.writes[:i:i], c.writes[i+1:]...)
		d, i = c.s.newDraft(c.base, c.f), -1
	}
	return d, nil
}

func (s *Store) newDraft(base state, f fencedstore.Fence) *register.Draft {
	return register.NewDraft(base.reg, f, s.now(), pageLoader{s, f.Resource})
}

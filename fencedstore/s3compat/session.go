package s3compat

import (
	"context"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/group"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
)

const (
	// maxSessions bounds the registers that a Store remembers. Forgetting one
	// costs a request.
	maxSessions = 1024
	// maxRemembered bounds them as well, in bytes as they are stored. In memory
	// they take a few times as much.
	maxRemembered = 64 << 20
	// maxSeen bounds the resources whose newest seen version a Store remembers. Once it
	// has forgotten one, it does not notice that the register is gone.
	maxSeen = 1 << 16
)

// session is what a Store remembers of one resource.
type session struct {
	resource string
	queue    *group.Queue[*write, groupResult]
	turn     chan struct{} // held by the one commit or claim that is in flight
	streak   streak

	// The Store's mu guards these.
	state state // as last seen by the owner of turn; zero: not known
	users int   // who have entered
	size  int64 // of state, as of when it was last used
}

// begin waits for a resource's turn; end gives it back.
func (s *Store) begin(ctx context.Context, resource string) (*session, error) {
	sess := s.enter(resource)
	select {
	case sess.turn <- struct{}{}:
		return sess, nil
	case <-ctx.Done():
		s.leave(sess)
		return nil, guard.WithCause(ctx, ctx.Err())
	}
}

func (s *Store) end(sess *session) {
	s.leave(sess)
	<-sess.turn
}

// enter is the session of a resource, which is not forgotten until leave.
func (s *Store) enter(resource string) *session {
	s.mu.Lock()
	defer s.mu.Unlock()
	sess, ok := s.sessions[resource]
	if !ok {
		sess = &session{resource: resource, queue: s.newQueue(resource), turn: make(chan struct{}, 1)}
		s.sessions[resource] = sess
	}
	sess.users++
	return sess
}

func (s *Store) leave(sess *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	sess.users--
	if sess.users > 0 {
		return
	}
	size := sess.state.reg.Size()
	s.remembered += size - sess.size
	sess.size = size
	if sess.state.reg == nil {
		delete(s.sessions, sess.resource)
	}
	s.makeRoom()
}

// makeRoom forgets sessions that nobody uses until the others are within the
// bounds.
func (s *Store) makeRoom() {
	for resource, sess := range s.sessions {
		if len(s.sessions) <= maxSessions && s.remembered <= maxRemembered {
			return
		}
		if sess.users == 0 {
			s.remembered -= sess.size
			delete(s.sessions, resource)
		}
	}
}

// keep remembers the register for the next commit.
func (s *Store) keep(sess *session, st state) {
	s.mu.Lock()
	sess.state = st
	s.mu.Unlock()
	s.saw(sess.resource, st.seq())
}

// newest is the greatest version of a register that this Store has seen.
func (s *Store) newest(resource string) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.seen[resource]
}

// saw raises the greatest version seen.
func (s *Store) saw(resource string, seq int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old, ok := s.seen[resource]
	if seq <= old {
		return
	}
	for name := range s.seen {
		if ok || len(s.seen) < maxSeen {
			break
		}
		delete(s.seen, name)
	}
	s.seen[resource] = seq
}

// known is the register if f was its newest claim when last seen, and the store's time is known.
func (s *Store) known(sess *session, f fencedstore.Fence) (state, bool) {
	s.mu.Lock()
	st := sess.state
	s.mu.Unlock()
	return st, checkWrite(f, st.reg) == nil && !s.clock.stepped()
}

package commit

import (
	"context"
	"sync"

	"github.com/fenced-go/fenced/fencedstore/internal/group"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
)

const (
	// MaxSessions bounds the registers that a Store remembers. Forgetting one
	// costs a request.
	MaxSessions = 1024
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
	queue    *group.Queue[*pendingWrite, error]
	turn     chan struct{} // held by the one commit that is in flight
	streak   streak

	// The mu of sessions guards these.
	state State // the newest version seen; zero: not known
	users int   // who have entered
	size  int64 // of state, as of when it was last used
}

// sessions is the bounded table of what a Store remembers.
type sessions struct {
	newQueue func(resource string) *group.Queue[*pendingWrite, error]

	mu         sync.Mutex
	byResource map[string]*session
	remembered int64            // size of the states
	seen       map[string]int64 // greatest version seen, by resource
}

func newSessions(newQueue func(string) *group.Queue[*pendingWrite, error]) *sessions {
	return &sessions{newQueue: newQueue, byResource: map[string]*session{}, seen: map[string]int64{}}
}

// begin waits for a resource's turn; end gives it back.
func (t *sessions) begin(ctx context.Context, resource string) (*session, error) {
	sess := t.enter(resource)
	select {
	case sess.turn <- struct{}{}:
		return sess, nil
	case <-ctx.Done():
		t.leave(sess)
		return nil, storekit.WithCause(ctx, ctx.Err())
	}
}

func (t *sessions) end(sess *session) {
	t.leave(sess)
	<-sess.turn
}

// enter is the session of a resource, which is not forgotten until leave.
func (t *sessions) enter(resource string) *session {
	t.mu.Lock()
	defer t.mu.Unlock()
	sess, ok := t.byResource[resource]
	if !ok {
		sess = &session{resource: resource, queue: t.newQueue(resource), turn: make(chan struct{}, 1)}
		t.byResource[resource] = sess
	}
	sess.users++
	return sess
}

func (t *sessions) leave(sess *session) {
	t.mu.Lock()
	defer t.mu.Unlock()
	sess.users--
	if sess.users > 0 {
		return
	}
	size := sess.state.Register.Size()
	t.remembered += size - sess.size
	sess.size = size
	if sess.state.Register == nil {
		delete(t.byResource, sess.resource)
	}
	t.makeRoom()
}

// makeRoom forgets sessions that nobody uses until the others are within the
// bounds.
func (t *sessions) makeRoom() {
	for resource, sess := range t.byResource {
		if len(t.byResource) <= MaxSessions && t.remembered <= maxRemembered {
			return
		}
		if sess.users == 0 {
			t.remembered -= sess.size
			delete(t.byResource, resource)
		}
	}
}

// keep remembers the register for the next commit or read, unless a later version is known.
func (t *sessions) keep(sess *session, st State) {
	t.mu.Lock()
	if st.Seq() >= sess.state.Seq() {
		sess.state = st
	}
	t.mu.Unlock()
	t.saw(sess.resource, st.Seq())
}

// forget makes the next commit read the register.
func (t *sessions) forget(sess *session) {
	t.mu.Lock()
	defer t.mu.Unlock()
	sess.state = State{}
}

// last is the register as it was last seen, or zero.
func (t *sessions) last(resource string) State {
	t.mu.Lock()
	defer t.mu.Unlock()
	if sess, ok := t.byResource[resource]; ok {
		return sess.state
	}
	return State{}
}

// newest is the greatest version of a register that this Store has seen.
func (t *sessions) newest(resource string) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.seen[resource]
}

// saw raises the greatest version seen.
func (t *sessions) saw(resource string, seq int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	old, ok := t.seen[resource]
	if seq <= old {
		return
	}
	for name := range t.seen {
		if ok || len(t.seen) < maxSeen {
			break
		}
		delete(t.seen, name)
	}
	t.seen[resource] = seq
}

package redisstore

import (
	"crypto/rand"
	"sync"
)

// lane is an idempotency key, which keeps a retried call from running twice. If Redis sees the same
// id and seq again, it returns the replies that it saved the first time.
type lane struct {
	// id is reused by later calls, each with the next seq. This saves memory in Redis, which keeps
	// only the latest call's replies for each id.
	id  string
	seq int64
}

// idleLanes is a free list of lanes. It is not a sync.Pool, because a Pool discards items, and
// Redis would still keep the saved replies of every discarded lane.
var idleLanes laneStack

type laneStack struct {
	mu    sync.Mutex
	lanes []lane
}

// take pops an idle lane and increments its sequence number, or creates a new lane.
func (s *laneStack) take() lane {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := len(s.lanes) - 1
	if last < 0 {
		return lane{id: rand.Text(), seq: 1}
	}
	l := s.lanes[last]
	s.lanes = s.lanes[:last]
	l.seq++
	return l
}

func (s *laneStack) put(l lane) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lanes = append(s.lanes, l)
}

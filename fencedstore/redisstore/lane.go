package redisstore

import (
	"crypto/rand"
	"sync"
)

// lane identifies a series of calls that never overlap, and makes their retries idempotent. Redis
// keeps a receipt (sequence number and replies) of each lane's latest call, and answers a retry
// from the receipt. Lanes are reused, so the number of receipts depends only on concurrency.
type lane struct {
	id  string
	seq int64
}

// idleLanes is a free list of lanes, the IDs under which Redis saves replies to deduplicate
// retries. A sync.Pool would discard IDs, and each discarded ID would leave garbage in Redis.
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

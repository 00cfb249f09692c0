package redisstore

import (
	"crypto/rand"
	"sync"
)

// lane numbers calls that run one after the other. Redis keeps a receipt of each lane's latest
// call and answers a retry from it, so receipts grow with concurrency and not with calls.
type lane struct {
	id  string
	seq int64
}

// idleLanes is no sync.Pool, which would drop lanes and leave their receipts behind.
var idleLanes laneStack

type laneStack struct {
	mu    sync.Mutex
	lanes []lane
}

// take returns a lane with its next sequence number.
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

package main

import (
	"math/rand/v2"
	"sync"
	"time"
)

const (
	// The chance, in percent, of pausing a worker. chanceWorking applies just before the worker
	// checks its lock. chanceWriting applies between that check and the write.
	chanceWorking, chanceWriting = 8, 12
	// A pause lasts for the TTL plus a random time in this range, so that it ends while the next
	// holder is working.
	beyondLeast, beyondMost = 10 * time.Millisecond, 100 * time.Millisecond
)

type pauses struct {
	mu       sync.Mutex
	rand     *rand.Rand
	wanted   int
	deadline time.Time
	made     int
	late     int // pauses made after the worker had checked its lock
}

// next returns how long to pause a worker, or 0 for no pause. said is the worker's latest message.
func (p *pauses) next(said string) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	chance := chanceWorking
	if said == sayWriting {
		chance = chanceWriting
	}
	if p.made == p.wanted || p.rand.IntN(100) >= chance {
		return 0
	}
	p.made++
	if said == sayWriting {
		p.late++
	}
	return ttl + beyondLeast + time.Duration(p.rand.Int64N(int64(beyondMost-beyondLeast)))
}

func (p *pauses) over() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.made == p.wanted || time.Now().After(p.deadline)
}

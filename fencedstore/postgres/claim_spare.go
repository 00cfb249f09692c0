package postgres

import (
	"context"
	"sync"
	"time"
)

// spareSource opens connections beside a pool. Equal values stand for the same pool.
type spareSource interface {
	// openSpare returns a pool of one connection with the same settings. It does not connect.
	openSpare() (spare claimPool, closeSpare func(), err error)
}

const (
	// spareAfter is how long a claim waits for an exhausted pool before it opens a spare.
	spareAfter = 100 * time.Millisecond
	// spareLinger is how long an unused spare stays open. A Store has no Close.
	spareLinger = time.Second
	// spareRetry spaces the attempts to connect, as to a server at max_connections.
	spareRetry = time.Second
)

// lane separates the spare of groups, which never wait for a holder, from that of claims that may.
type lane int

const (
	singleLane lane = iota
	groupLane
)

// acquireOrSpare takes a connection of pool or, if that stays exhausted, its spare. Transactions
// that hold all connections may be waiting for this very claim.
func acquireOrSpare(ctx context.Context, pool claimPool, l lane) (claimConn, error) {
	source := pool.spareSource()
	if source == nil {
		return pool.acquire(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	key, delay := spareKey{source, l}, spareAfter
	if spares.isOpen(key) && pool.exhausted() {
		delay = 0
	}
	hedged := make(chan claimConn, 1)
	timer := time.AfterFunc(delay, func() {
		hedged <- awaitSpare(ctx, pool, key)
		cancel()
	})
	conn, err := pool.acquire(ctx)
	if timer.Stop() {
		return conn, err
	}
	cancel()
	spare := <-hedged
	switch {
	case spare == nil:
	case err != nil:
		return spare, nil
	default:
		spare.release()
	}
	return conn, err
}

// awaitSpare returns nil when ctx ends.
func awaitSpare(ctx context.Context, pool claimPool, key spareKey) claimConn {
	for {
		pause := spareAfter
		if pool.exhausted() {
			if conn, err := spares.acquire(ctx, key); err == nil {
				return conn
			}
			pause = spareRetry
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pause):
		}
	}
}

// spares is global so that the limit holds for a pool, however many stores are made on it.
var spares = spareSet{open: map[spareKey]*sparePool{}}

type spareKey struct {
	source spareSource
	lane   lane
}

type spareSet struct {
	mu   sync.Mutex
	open map[spareKey]*sparePool
}

type sparePool struct {
	claimPool
	users int
	idle  *time.Timer
}

func (s *spareSet) isOpen(key spareKey) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open[key] != nil
}

func (s *spareSet) acquire(ctx context.Context, key spareKey) (claimConn, error) {
	p, err := s.ref(key)
	if err != nil {
		return nil, err
	}
	conn, err := p.acquire(ctx)
	if err != nil {
		s.unref(p)
		return nil, err
	}
	return releaseHook{conn, func() { s.unref(p) }}, nil
}

func (s *spareSet) ref(key spareKey) (*sparePool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.open[key]
	if p == nil {
		pool, closePool, err := key.source.openSpare()
		if err != nil {
			return nil, err
		}
		p = &sparePool{claimPool: pool}
		p.idle = time.AfterFunc(spareLinger, func() {
			if s.removeUnused(key, p) {
				closePool()
			}
		})
		s.open[key] = p
	}
	p.users++
	return p, nil
}

func (s *spareSet) unref(p *sparePool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p.users--
	p.idle.Reset(spareLinger)
}

func (s *spareSet) removeUnused(key spareKey, p *sparePool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	unused := p.users == 0 && s.open[key] == p
	if unused {
		delete(s.open, key)
	}
	return unused
}

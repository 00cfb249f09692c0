package claimpool

import (
	"context"
	"sync"
	"time"
)

// spareIdleTimeout is how long an unused spare connection stays open. Stores have no Close method,
// so only this timeout closes a spare.
const spareIdleTimeout = time.Second

// spares holds the extra connections that were opened for exhausted pools. It is global so that
// stores that share a pool also share its extra connections.
var spares = spareSet{open: map[spareKey]*sparePool{}}

type spareKey struct {
	source any // a SpareSource of any connection type
	lane   Lane
}

type spareSet struct {
	mu   sync.Mutex
	open map[spareKey]*sparePool
}

type sparePool struct {
	pool  Usage // the one-connection Pool returned by SpareSource.OpenSpare
	users int
	idle  *time.Timer
}

type spareConn[C any] struct {
	conn    C
	release func()
}

func acquireSpare[C any](ctx context.Context, source SpareSource[C], lane Lane) (spare *spareConn[C], err error) {
	p, err := spares.ref(spareKey{source, lane}, func() (Usage, func(), error) { return source.OpenSpare() })
	if err != nil {
		return nil, err
	}
	defer func() { // deferred, because a tracer may panic in Acquire
		if spare == nil {
			spares.unref(p)
		}
	}()
	pool, _ := p.pool.(Pool[C])
	conn, release, err := pool.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	return &spareConn[C]{conn, func() {
		defer spares.unref(p)
		release()
	}}, nil
}

func (s *spareSet) isOpen(key spareKey) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open[key] != nil
}

func (s *spareSet) ref(key spareKey, open func() (Usage, func(), error)) (*sparePool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.open[key]
	if p == nil {
		pool, closePool, err := open()
		if err != nil {
			return nil, err
		}
		p = &sparePool{pool: pool}
		p.idle = time.AfterFunc(spareIdleTimeout, func() {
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
	p.idle.Reset(spareIdleTimeout)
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

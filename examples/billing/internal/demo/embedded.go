package demo

import (
	"context"
	"net"
	"sync"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/examples/billing/service"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
)

// embedded is a stage in this process: workers are goroutines, each with a Redis
// client of its own.
type embedded struct {
	cfg     config
	mailURL string
	server  *locktest.Server
	ledger  *memoryLedger
}

func newEmbedded(ctx context.Context, cfg config, mailURL string) (*embedded, error) {
	ledger, err := newMemoryLedger(ctx, cfg.accounts, cfg.unsafe)
	if err != nil {
		return nil, err
	}
	server, err := locktest.NewServer()
	return &embedded{cfg, mailURL, server, ledger}, err
}

func (e *embedded) describe() string {
	const stall = "A stall stops a goroutine and everything its client sends."
	if e.cfg.unsafe {
		return "UNSAFE: in-process Redis locked by GET, then SET; a map that checks no fence and has no unique constraint.\n" + stall
	}
	return "In-process Redis, fenced store in memory.\n" + stall
}

func (e *embedded) start(ctx context.Context, n int, stallAt int64, emit func(event)) (actor, error) {
	g := &goroutine{awake: make(chan struct{})}
	rdb := redis.NewClient(&redis.Options{Addr: e.server.Addr(), Dialer: g.dial})
	w := &worker{
		workerConfig: workerConfig{N: n, StallAt: stallAt, TTL: e.cfg.ttl},
		emit:         func(s step) { emit(event{n, s}) }, awake: g.awake, done: ctx.Done(),
	}
	opts := w.lockOptions(e.ledger.store.Handle())
	locker, err := fencedlock.New(rdb, &opts)
	if err != nil {
		return nil, err
	}
	job := &service.Job{Locker: locker, Ledger: e.ledger, Mailer: service.HTTPMailer(e.mailURL)}
	if e.cfg.unsafe {
		job.Locker = &naiveLock{rdb, e.cfg.ttl}
	}
	go func() {
		defer w.emit(step{Kind: ended})
		defer func() { _ = rdb.Close() }()
		defer func() { _ = locker.Close() }()
		_ = w.runJob(ctx, job) // was told
	}()
	return g, nil
}

func (e *embedded) audit(ctx context.Context) (audit, error) { return e.ledger.audit(ctx) }

func (e *embedded) close(context.Context) { e.server.Close() }

// goroutine is a worker that stands still like a paused process: it does
// nothing, and what it sends stays where it is and goes out late.
type goroutine struct {
	awake     chan struct{}
	writeGate sync.RWMutex // locked while nothing goes out
	frozen    bool
}

func (g *goroutine) freeze() error {
	g.writeGate.Lock()
	g.frozen = true
	return nil
}

// thaw may be called again, and without a freeze.
func (g *goroutine) thaw() error {
	if g.frozen {
		g.frozen = false
		g.writeGate.Unlock()
		close(g.awake)
	}
	return nil
}

// dial connects the worker's Redis client.
func (g *goroutine) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	return pausableConn{conn, &g.writeGate}, err
}

type pausableConn struct {
	net.Conn
	writeGate *sync.RWMutex
}

func (w pausableConn) Write(b []byte) (int, error) {
	w.writeGate.RLock()
	defer w.writeGate.RUnlock()
	return w.Conn.Write(b)
}

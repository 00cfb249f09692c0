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

// embedded runs the demo inside this process. Workers are goroutines, each with its own Redis
// client.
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
		N: n, StallAt: stallAt, TTL: e.cfg.ttl,
		emit: func(s step) { emit(event{n, s}) }, awake: g.awake, done: ctx.Done(),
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
		_ = w.runJob(ctx, job) // runJob has already emitted the error as an event
	}()
	return g, nil
}

func (e *embedded) audit(ctx context.Context) (audit, error) { return e.ledger.audit(ctx) }

func (e *embedded) close(context.Context) { e.server.Close() }

// goroutine is an in-process worker that can simulate a paused process. While it is frozen, its
// writes to Redis block, including lease renewals.
type goroutine struct {
	awake     chan struct{}
	writeGate sync.RWMutex // locked while frozen, to block writes to Redis
	frozen    bool
}

func (g *goroutine) freeze() error {
	g.writeGate.Lock()
	g.frozen = true
	return nil
}

// thaw resumes the worker. It is a no-op unless the worker is frozen.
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

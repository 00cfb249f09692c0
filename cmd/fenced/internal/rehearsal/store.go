package rehearsal

import (
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// store is one actor's way to Postgres, or else to the store in memory.
type store struct {
	r        *rehearsal
	pool     *pgxpool.Pool   // nil without Postgres
	postgres *postgres.Store // likewise
	evicted  atomic.Bool     // a claim has ended a session
}

func (r *rehearsal) newStore(ctx context.Context, faults *link) (*store, error) {
	s := &store{r: r}
	if r.Postgres == nil {
		return s, nil
	}
	config := r.Postgres.Copy()
	config.MinConns, config.MinIdleConns = 0, 0
	if faults != nil {
		dial := config.ConnConfig.DialFunc
		config.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dial(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return faults.wrap(conn), nil
		}
	}
	var err error
	if s.pool, err = pgxpool.NewWithConfig(context.WithoutCancel(ctx), config); err != nil {
		return s, err
	}
	s.postgres, err = postgres.New(s.pool, &postgres.Options{
		IdleTimeout: idleTimeout,
		Logger:      slog.New(slog.DiscardHandler),
		Hooks:       &postgres.Hooks{Evicted: func(context.Context, postgres.Eviction) { s.evicted.Store(true) }},
	})
	return s, err
}

func (s *store) check(ctx context.Context) error {
	if s.postgres == nil {
		return nil
	}
	return s.postgres.Check(ctx)
}

// Claim cannot be cancelled: the server might still commit the claim, after the clean-up.
func (s *store) Claim(ctx context.Context, f fencedstore.Fence) error {
	if s.postgres == nil {
		return s.r.memory.Claim(ctx, f)
	}
	s.r.claimed.Store(f.Resource, nil)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), claimTimeout)
	defer cancel()
	return s.postgres.Claim(ctx, f)
}

// write commits a guarded transaction. It needs no table, since the guard alone decides.
func (s *store) write(ctx context.Context, f fencedstore.Fence) error {
	if s.postgres == nil {
		return s.r.memory.Write(ctx, f, f.Resource, []byte{})
	}
	return s.postgres.InTx(ctx, f, func(pgx.Tx) error { return nil })
}

// ping returns nil if a primary answers.
func (s *store) ping(ctx context.Context) error {
	_, _, err := s.queryServer(ctx, "'', ''")
	return err
}

// identify is ping, and also returns the server's start time and address, which a pooler cannot hide.
func (s *store) identify(ctx context.Context) (started, addr string, err error) {
	return s.queryServer(ctx, "extract(epoch from pg_postmaster_start_time())::text, concat(host(inet_server_addr()), ':', current_setting('port'))")
}

func (s *store) queryServer(ctx context.Context, columns string) (started, addr string, err error) {
	var readOnly bool
	err = s.pool.QueryRow(ctx, "select current_setting('transaction_read_only')::boolean, "+columns).Scan(&readOnly, &started, &addr)
	if readOnly {
		s.pool.Reset()
		return "", "", postgres.ErrReadOnly
	}
	return started, addr, err
}

// asynchronousReplication returns nil if there is none, or if the role may not know.
func (s *store) asynchronousReplication(ctx context.Context) *postgres.Finding {
	findings, _ := s.postgres.CheckDurability(ctx)
	for _, f := range findings {
		if f.Name == "replicas" {
			return &f
		}
	}
	return nil
}

// close waits less than the 15 s that pgx gives a silent server.
func (s *store) close() {
	if s.pool == nil {
		return
	}
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		s.pool.Close()
	}()
	select {
	case <-closed:
	case <-time.After(time.Second):
	}
}

// claimerFunc is a function as a [fencedstore.Claimer].
type claimerFunc func(context.Context, fencedstore.Fence) error

// Claim implements [fencedstore.Claimer].
func (fn claimerFunc) Claim(ctx context.Context, f fencedstore.Fence) error { return fn(ctx, f) }

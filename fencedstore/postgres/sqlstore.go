package postgres

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
)

// SQLStore claims fences through database/sql, with any driver that [NewConnector]
// supports. There is nothing to close. It is safe for concurrent use.
type SQLStore struct {
	db        *sql.DB
	opts      Options
	explicit  atomic.Bool               // as in Store
	lostReply atomic.Pointer[time.Time] // when a claim last had an unknown outcome
	connector atomic.Pointer[connector] // the one that its calls pass through, if any
}

var _ fencedstore.Claimer = (*SQLStore)(nil)

// NewSQL returns an SQLStore on db, which stays the caller's and may be that of [OpenSQL].
// It sends nothing. Of opts, only LockTimeout applies. A bad argument is an
// [fencedstore.ErrInvalidArgument].
func NewSQL(db *sql.DB, opts *Options) (*SQLStore, error) {
	if db == nil {
		return nil, invalid("db", "is nil")
	}
	o, err := opts.complete()
	if err != nil {
		return nil, err
	}
	return &SQLStore{db: db, opts: o}, nil
}

// sqlStoreKey marks the context of an SQLStore's calls, which a connector passes through.
type sqlStoreKey struct{}

func (s *SQLStore) unguarded(ctx context.Context) context.Context {
	return context.WithValue(fencedstore.WithoutFences(ctx), sqlStoreKey{}, s)
}

// Check is [Store.Check].
func (s *SQLStore) Check(ctx context.Context) error {
	return check(ctx, func(ctx context.Context, query string, dest ...any) error {
		return s.db.QueryRowContext(s.unguarded(ctx), query).Scan(dest...)
	})
}

// Claim is [Store.Claim].
func (s *SQLStore) Claim(ctx context.Context, f fencedstore.Fence) error {
	if err := begun(ctx, "claim", f); err != nil {
		return err
	}
	conn, err := s.conn(ctx)
	if err != nil {
		return failed(ctx, "claim", f, err)
	}
	defer func() { _ = conn.Close() }()
	_ = withPgxConn(conn, func(c *pgx.Conn) error { forgetUnreplicated(c); return nil })
	err = s.claim(ctx, conn, f)
	if hasCode(err, codeLockTimeout) {
		return s.busy(ctx, conn, f, err)
	}
	if err == nil {
		err = withPgxConn(conn, replicated)
	}
	err = outcome(ctx, "claim", f, refused(f, unready(err)), true)
	if errors.Is(err, fencedstore.ErrUnknownOutcome) {
		s.lostReply.Store(new(time.Now()))
	}
	return err
}

// pingFor is how long after a lost reply connections are tested before use. A restart of
// the server kills every idle one, and lib/pq and pgdriver notice only after sending.
const pingFor = time.Minute

// conn takes a connection. An error means that no claim was sent.
func (s *SQLStore) conn(ctx context.Context) (*sql.Conn, error) {
	if at := s.lostReply.Load(); at == nil || time.Since(*at) > pingFor {
		return s.db.Conn(ctx)
	}
	for idle := s.db.Stats().Idle; ; idle-- {
		conn, err := s.db.Conn(ctx)
		if err != nil {
			return nil, err
		}
		if err = conn.PingContext(ctx); err == nil {
			return conn, nil
		}
		_ = conn.Close()
		if idle == 0 {
			return nil, err
		}
	}
}

func withPgxConn(conn *sql.Conn, fn func(*pgx.Conn) error) error {
	return conn.Raw(func(driverConn any) error { return fn(pgxConnOf(driverConn)) })
}

// claim is one statement where the session's default isolation level allows it.
func (s *SQLStore) claim(ctx context.Context, conn *sql.Conn, f fencedstore.Fence) error {
	args, idle := claimArgs(ctx, f, s.opts.LockTimeout), milliseconds(remainder(ctx, ownIdle))
	ctx = s.unguarded(ctx)
	if !s.explicit.Load() {
		if _, err := conn.ExecContext(ctx, claimSQL, args...); !hasCode(err, codeIsolation) {
			return err
		}
		s.explicit.Store(true)
	}
	tx, err := conn.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	if err := sqlExec(tx).all(ctx, []statement{{idleSQL, []any{idle}}, {claimSQL, args}}); err != nil {
		return err
	}
	return tx.Commit()
}

const holderRowsSQL = "select coalesce(pid, 0), coalesce(prepared, '') from fencedstore.holders($1::text)"

// busy names what kept the claim of f waiting. That is only informative, so errors are
// ignored.
func (s *SQLStore) busy(ctx context.Context, conn *sql.Conn, f fencedstore.Fence, cause error) *BusyError {
	busy := &BusyError{Fence: f, Err: cause}
	rows, err := conn.QueryContext(s.unguarded(ctx), holderRowsSQL, encodeResource(f.Resource))
	if err != nil {
		return busy
	}
	defer func() { _ = rows.Close() }()
	var pid int32
	var prepared string
	for rows.Next() && rows.Scan(&pid, &prepared) == nil {
		if pid != 0 {
			busy.PIDs = append(busy.PIDs, pid)
		} else {
			busy.Prepared = append(busy.Prepared, prepared)
		}
	}
	_ = rows.Err()
	return busy
}

package dialect

import (
	"context"
	"database/sql/driver"
	"time"

	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
)

// session implements [sqlwrap.Session] for any driver.
type session struct {
	dialect *Postgres
	conn    *sqlwrap.Conn
	opened  time.Time
	open    openFunc
}

// openFunc begins a transaction and runs opening. After an error no transaction is open. opts is
// that of [sqlwrap.Session].
type openFunc func(ctx context.Context, opts *driver.TxOptions, opening []pgsql.Statement) (driver.Tx, error)

// Begin implements [sqlwrap.Session].
func (s *session) Begin(ctx context.Context, fs txguard.Fences, opts *driver.TxOptions) (_ sqlwrap.Tx, err error) {
	t := &tx{session: s, Guarder: pgguard.Guarder{Client: s.conn, Idle: s.dialect.idle, ReadOnly: opts != nil && opts.ReadOnly}}
	if fs.None() {
		if t.inner, err = s.conn.BeginTx(ctx, *opts); err != nil {
			return nil, err
		}
		return t, nil
	}
	if t.ReadOnly {
		opts = &driver.TxOptions{Isolation: opts.Isolation} // see Guarder.ReadOnly
	}
	err = pgerr.Retry(func() error {
		t.inner, err = s.open(ctx, opts, t.Opening(fs))
		return err
	})
	if err != nil {
		return nil, pgerr.WrapBegin(ctx, fs.First(), pgguard.AsGuardError(fs, s.checkReadOnly(ctx, err)))
	}
	t.lease, t.lastSent = fs.Lease, time.Now()
	return t, nil
}

// openWith returns the openFunc that uses the driver's BeginTx, and then run.
func (s *session) openWith(run pgguard.RunFunc) openFunc {
	return func(ctx context.Context, opts *driver.TxOptions, opening []pgsql.Statement) (driver.Tx, error) {
		if opts == nil { // lib/pq always sends READ WRITE
			opts, opening[0] = &driver.TxOptions{}, pgsql.ThenDefaultAccess(opening[0])
		}
		inner, err := s.conn.BeginTx(ctx, *opts)
		if err != nil {
			return nil, err
		}
		if err = run.All(ctx, opening...); err != nil && inner.Rollback() != nil {
			s.conn.Discard()
		}
		return inner, err
	}
}

// checkReadOnly returns err of a transaction that has ended, as an ErrReadOnly if the session is
// read-only.
func (s *session) checkReadOnly(ctx context.Context, err error) error {
	if !pgerr.MayBeReadOnly(err) || !pgerr.HasCode(s.conn.Run(ctx, pgsql.RequireWritable), pgerr.CodeReadOnly) {
		return err
	}
	return s.retryElsewhere(pgerr.AsReadOnly(err))
}

// retryElsewhere has database/sql repeat a call that met a read-only session, if that can help.
func (s *session) retryElsewhere(err error) error {
	if s.discardReadOnly() {
		return pgerr.AsBadConn(err)
	}
	return err
}

func (s *session) discardReadOnly() (discarded bool) {
	if discarded = s.dialect.shouldReplace(s.opened); discarded {
		s.conn.Discard()
	}
	return discarded
}

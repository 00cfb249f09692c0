package dialect

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"time"

	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxconn"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/sqlscan"
)

// Postgres implements [sqlwrap.Dialect] for pgx's driver, lib/pq and bun's pgdriver.
type Postgres struct {
	// Idle is the idle timeout of guarded transactions.
	Idle time.Duration
}

// Scan implements [sqlwrap.Dialect].
func (Postgres) Scan(query string) sqltext.Text { return sqlscan.Classify(query) }

// CheckAutocommit implements [sqlwrap.Dialect].
func (Postgres) CheckAutocommit(text sqltext.Text) error { return CheckAutocommit(text) }

// Begin implements [sqlwrap.Dialect].
func (p Postgres) Begin(ctx context.Context, conn *sqlwrap.Conn, fs txguard.Fences, opts driver.TxOptions) (sqlwrap.Tx, error) {
	t := &sqlTx{Guarder: Guarder{Exec: conn.Run, Idle: p.Idle, ReadOnly: opts.ReadOnly}, conn: conn, guarded: !fs.None()}
	if !t.guarded {
		if err := t.begin(ctx, opts); err != nil {
			return nil, err
		}
		return t, nil
	}
	opts.ReadOnly = false // see Guarder.ReadOnly
	err := pgerr.RetrySerialization(func() error {
		if err := t.begin(ctx, opts); err != nil {
			return err
		}
		err := t.Exec.all(ctx, t.Opening(fs))
		if err != nil && t.Rollback() != nil {
			conn.Discard()
		}
		return err
	})
	if err != nil {
		return nil, pgerr.Wrap(ctx, "begin", fs.First(), AsGuardError(fs, dropIfReadOnly(ctx, conn, err)))
	}
	return t, nil
}

// dropIfReadOnly returns err of a transaction that has ended. If the session is read-only, as that
// of a former primary is, it discards conn and has database/sql repeat the call.
func dropIfReadOnly(ctx context.Context, conn *sqlwrap.Conn, err error) error {
	if !pgerr.MayBeReadOnly(err) || !pgerr.HasCode(conn.Run(ctx, pgsql.RequireWritable), pgerr.CodeReadOnly) {
		return err
	}
	conn.Discard()
	return pgerr.AsBadConn(pgerr.AsReadOnly(err))
}

// sqlTx implements [sqlwrap.Tx].
type sqlTx struct {
	Guarder
	conn  *sqlwrap.Conn
	inner driver.Tx

	guarded     bool
	lastSent    time.Time // when the last statement was sent
	maybeFailed bool      // a statement returned an error
	rolledBack  bool
}

func (t *sqlTx) begin(ctx context.Context, opts driver.TxOptions) (err error) {
	t.inner, err = t.conn.BeginTx(ctx, opts)
	t.lastSent, t.rolledBack = time.Now(), false
	return err
}

// Guard implements [sqlwrap.Tx].
func (t *sqlTx) Guard(ctx context.Context, fs txguard.Fences) error {
	t.guarded = true
	return t.Guarder.Guard(ctx, fs)
}

// Admit implements [sqlwrap.Tx].
func (t *sqlTx) Admit(_ context.Context, text sqltext.Text) error {
	if !t.guarded {
		return nil
	}
	t.lastSent = time.Now()
	return CheckInTx(text, sql.ErrTxDone)
}

// Classify implements [sqlwrap.Tx]. The server itself refuses the statements after an error.
func (t *sqlTx) Classify(ctx context.Context, err error) error {
	t.maybeFailed = true
	if t.rolledBack {
		err = dropIfReadOnly(ctx, t.conn, err)
	} else if pgerr.HasCode(err, pgerr.CodeReadOnly) && !t.ReadOnly {
		t.conn.Discard()
		err = pgerr.AsReadOnly(err)
	}
	return pgerr.AsUnfencedError(err)
}

// Verify implements [sqlwrap.Tx]. In doubt it asks the server: pgdriver reports the COMMIT of a
// failed transaction as a success, and an eviction looks like a lost reply, as does an idle
// timeout to lib/pq.
func (t *sqlTx) Verify(ctx context.Context) error {
	if t.maybeFailed || txguard.LeaseOver(ctx) || time.Since(t.lastSent) > t.Idle/2 {
		return t.conn.Run(ctx, "select 1")
	}
	return nil
}

// Commit implements [sqlwrap.Tx].
func (t *sqlTx) Commit() (unknown bool, err error) {
	if !t.guarded {
		return false, t.inner.Commit()
	}
	conn := pgxconn.FromDriver(t.conn.Driver())
	pgxconn.ResetReplicated(conn)
	if err = t.inner.Commit(); err == nil {
		err = pgxconn.Replicated(conn)
	}
	if err == nil || pgerr.CommitRolledBack(err) {
		return false, pgerr.AsUnfencedError(err)
	}
	return true, err
}

// Rollback implements [sqlwrap.Tx].
func (t *sqlTx) Rollback() error {
	t.rolledBack = true
	return t.inner.Rollback()
}

package dialect

import (
	"context"
	"database/sql/driver"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxconn"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/sqlscan"
	"github.com/fenced-go/fenced/internal/outlive"
)

// session implements [sqlwrap.Session] for any driver.
type session struct {
	dialect *Postgres
	conn    *sqlwrap.Conn
	open    openFunc
	// forcesReadWrite is true if the driver may send BEGIN READ WRITE instead of a plain BEGIN, as
	// lib/pq does.
	forcesReadWrite bool

	hiddenTypes *pgtype.Map // caches pgx's type map if a tracing driver hides the connection
}

// openFunc begins a transaction, and runs the guard's statements (opening) in it. After an error no
// transaction is open. The driver gets txCtx for the transaction itself, and so for its commit.
type openFunc func(ctx, txCtx context.Context, opts sqlwrap.TxOptions, opening []pgsql.Statement) (driver.Tx, error)

// PreparesArgs implements [sqlwrap.Session].
func (*session) PreparesArgs() bool { return false }

// abandonTimeout limits Abandon, which blocks the caller that is releasing the connection.
const abandonTimeout = 250 * time.Millisecond

// Abandon implements [sqlwrap.Session]. It makes sure that a connection that database/sql discards
// is never reused. Otherwise, a sql.DB that is backed by a pgx pool would just return the
// connection to that pool.
func (s *session) Abandon(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, abandonTimeout)
	defer cancel()
	if conn := pgxconn.FromDriver(s.conn.Driver()); conn != nil {
		_ = conn.Close(ctx)
	} else if name := s.conn.Package(); name != sqldriver.LibPQ && name != sqldriver.Pgdriver {
		// This unknown driver may wrap a pooled pgx connection, which we cannot reach to close it.
		// Send BEGIN instead: pgx's pool destroys a connection that comes back inside a
		// transaction.
		_ = s.conn.Run(ctx, "begin")
	}
}

// InTransaction implements [sqlwrap.Session].
func (s *session) InTransaction(ctx context.Context) (bool, error) {
	return InTransaction(ctx, s.conn.Conn)
}

// InTransaction reports whether conn has an open transaction. Except on pgx's driver, it asks the
// server.
func InTransaction(ctx context.Context, conn sqldriver.Conn) (bool, error) {
	if pgxConn := pgxconn.FromDriver(conn.Conn); pgxConn != nil {
		return pgxConn.PgConn().TxStatus() != 'I', nil
	}
	result, err := conn.ExecContext(ctx, pgsql.InTransaction, nil)
	// Some driver wrappers support only prepared statements, in which pgsql.InTransaction does not
	// work. Fall back to SAVEPOINT, which fails outside a transaction, at the cost of an error in
	// the server's log.
	if errors.Is(err, driver.ErrSkip) {
		err = conn.Run(ctx, "savepoint fenced_probe")
		if err == nil || pgerr.HasCode(err, pgerr.CodeNoTransaction) {
			return err == nil, nil
		}
	}
	if pgerr.HasCode(err, pgerr.CodeFailedTransaction) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	rows, err := result.RowsAffected()
	return rows > 0, err
}

// Begin implements [sqlwrap.Session].
func (s *session) Begin(ctx context.Context, fs txguard.Fences, opts sqlwrap.TxOptions) (_ sqlwrap.Tx, err error) {
	t := &tx{session: s, implicitText: opts.Text}
	// A transaction without a fence needs the grace too, because a lock may join it later.
	t.driverCtx, t.stopGrace = outlive.Context(ctx, outlive.WriteGrace, t.isCommitting.Load)
	defer func() {
		if err != nil {
			t.stopGrace()
		}
	}()
	t.Guarder = pgguard.Guarder{
		Client:          s.conn,
		LookUp:          s.lookUp,
		Idle:            s.dialect.idle,
		ReadOnly:        opts.ReadOnly,
		PlainQuery:      sqlscan.IsPlainQuery(opts.Text),
		ForcedReadWrite: s.forcesReadWrite,
	}
	if fs.None() {
		if t.inner, err = s.conn.BeginTx(t.driverCtx, opts.TxOptions); err != nil {
			return nil, err
		}
		return t, nil
	}
	// The guard may lock a row, which READ ONLY forbids. So begin without that mode; t.Opening sets
	// it after the guard.
	opts.ReadOnly = false
	err = pgerr.Retry(func() error {
		t.inner, err = s.open(ctx, t.driverCtx, opts, t.Opening(fs))
		return err
	})
	if err != nil && opts.Claim != nil {
		return nil, err
	}
	if err != nil {
		return nil, s.wrapBeginError(ctx, fs, err)
	}
	t.lease = fs.Lease
	t.lastSent = time.Now()
	return t, nil
}

func (s *session) lookUp(ctx context.Context, fences []fencedstore.Fence) ([]bool, error) {
	return s.dialect.lookUp(ctx, s.conn.Connector(), fences)
}

// wrapBeginError converts the driver's error from a failed BEGIN or guard into the error for the
// application, such as a StaleError or an ErrReadOnly.
func (s *session) wrapBeginError(ctx context.Context, fs txguard.Fences, err error) error {
	err = pgguard.AsGuardError(fs, s.checkReadOnly(ctx, err))
	if errors.Is(err, driver.ErrBadConn) && errors.Is(err, fencedstore.ErrNotClaimed) {
		// database/sql will retry on another connection, which may accept the fence. Skip
		// WrapBegin, which would report a refused write.
		return err
	}
	return pgerr.WrapBegin(ctx, fs.First(), err)
}

// openWith returns an openFunc that sends BEGIN and the guard in separate round trips. The run
// callback executes the guard's statements.
func (s *session) openWith(run pgguard.RunFunc) openFunc {
	return func(ctx, txCtx context.Context, opts sqlwrap.TxOptions, opening []pgsql.Statement) (driver.Tx, error) {
		if opts.Claim != nil {
			return nil, errors.ErrUnsupported
		}
		inner, err := s.conn.BeginTx(txCtx, opts.TxOptions)
		if err != nil {
			return nil, err
		}
		if opts.Implicit && s.conn.Package() == sqldriver.Pgdriver { // pgdriver's Commit ignores the context, so send COMMIT as SQL
			inner = sqlwrap.TextTx{Ctx: ctx, Conn: s.conn}
		}
		if err = run.All(ctx, opening...); err != nil && inner.Rollback() != nil {
			s.conn.Discard()
		}
		return inner, err
	}
}

// checkReadOnly wraps err in ErrReadOnly if it was caused by a read-only session. It may query the
// server, so the failed transaction must have ended.
func (s *session) checkReadOnly(ctx context.Context, err error) error {
	if !pgerr.MayBeFormerPrimary(err) || !pgerr.HasCode(s.conn.Run(ctx, pgsql.RequireWritable), pgerr.CodeReadOnly) {
		return err
	}
	err = pgerr.AsReadOnly(err)
	if s.conn.DiscardReadOnly() { // database/sql repeats the call on another connection
		return pgerr.AsBadConn(err)
	}
	return err
}

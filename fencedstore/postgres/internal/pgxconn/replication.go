package pgxconn

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
)

const (
	// waitRoutine is the name of the server's C function that waits for synchronous standbys. It is
	// the same in every Postgres version.
	waitRoutine     = "SyncRepWaitForLSN"
	unreplicatedKey = "github.com/fenced-go/fenced/fencedstore/postgres: not replicated"
)

// WatchReplication adds a notice handler to cfg. If a commit is canceled while it waits for a
// synchronous standby, Postgres reports success and only sends a warning. The handler records that
// warning on the connection, for [CheckReplicated].
func WatchReplication(cfg *pgx.ConnConfig) {
	next := cfg.OnNotice
	cfg.OnNotice = func(conn *pgconn.PgConn, n *pgconn.Notice) {
		if n.Routine == waitRoutine { // match the routine, because the message is translated and the SQLSTATE is generic
			conn.CustomData()[unreplicatedKey] = true
		}
		if next != nil {
			next(conn, n)
		}
	}
}

// ResetReplicated clears the "not replicated" flag that an earlier commit may have left on conn.
// conn may be nil.
func ResetReplicated(conn *pgx.Conn) {
	if conn != nil {
		delete(conn.PgConn().CustomData(), unreplicatedKey)
	}
}

// CheckReplicated returns an error if a commit that has just succeeded may not have reached the
// synchronous standby. The error is ErrNotReplicated if the server warned of that, and otherwise
// comes from [CheckLate]. conn may be nil.
func CheckReplicated(ctx context.Context, conn *pgx.Conn) error {
	if conn != nil && conn.PgConn().CustomData()[unreplicatedKey] != nil {
		return storekit.WithContextErr(ctx, pgerr.ErrNotReplicated)
	}
	return CheckLate(ctx, conn)
}

// CheckReplicated returns an error if a synchronous standby may lack a commit made since Acquire.
// See the function [CheckReplicated].
func (c *Conn) CheckReplicated(ctx context.Context) error {
	if c.write != nil {
		if c.write.end() {
			return c.confirmCanceled(ctx)
		}
		// The batch was sent with c.write.ctx, which outlives the caller's context. So only the end of
		// c.write.ctx can have made pgx interrupt the wait for the standby.
		ctx = c.write.ctx
	}
	if c.conn == nil {
		return CheckLate(ctx, c.resultConn)
	}
	return CheckReplicated(ctx, c.conn)
}

// SkipResult reads and discards the next result of a batch.
func (c *Conn) SkipResult(results pgx.BatchResults) error {
	if c.conn != nil {
		_, err := results.Exec()
		return err
	}
	// The application's DB wrapper hides the *pgx.Conn, which CheckReplicated needs. Read the
	// result as rows, because Rows.Conn reveals the connection.
	rows, err := results.Query()
	if err != nil {
		return err
	}
	c.resultConn = rows.Conn()
	rows.Close()
	return rows.Err()
}

// CheckLate returns ErrLateCommit if a successful commit may be unreplicated because ctx has ended:
//  1. The server commits locally, and waits for the synchronous standby.
//  2. ctx ends, so the driver sends a cancel request.
//  3. The server stops waiting, and reports success.
//
// conn may be nil.
func CheckLate(ctx context.Context, conn *pgx.Conn) error {
	// pgx's default context watcher is safe: it makes an interrupted commit return an error.
	if ctx.Err() == nil || (conn != nil && hasDefaultContextWatcher(conn)) {
		return nil
	}
	return storekit.WithContextErr(ctx, pgerr.ErrLateCommit)
}

// FromDriver returns the pgx connection below a driver.Conn, or nil for other drivers.
func FromDriver(conn any) *pgx.Conn {
	if c, ok := conn.(interface{ Conn() *pgx.Conn }); ok {
		return c.Conn()
	}
	return nil
}

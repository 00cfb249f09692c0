package pgxconn

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
)

const (
	// waitRoutine is the server's routine that waits for standbys, in every version.
	waitRoutine     = "SyncRepWaitForLSN"
	unreplicatedKey = "github.com/fenced-go/fenced/fencedstore/postgres: not replicated"
)

// WatchReplication makes connections of cfg note when the wait for a standby is cancelled.
func WatchReplication(cfg *pgx.ConnConfig) {
	next := cfg.OnNotice
	cfg.OnNotice = func(conn *pgconn.PgConn, n *pgconn.Notice) {
		if n.Routine == waitRoutine { // the text is translated, and its SQLSTATE that of any warning
			conn.CustomData()[unreplicatedKey] = true
		}
		if next != nil {
			next(conn, n)
		}
	}
}

// ResetReplicated clears what earlier commits have noted. conn may be nil.
func ResetReplicated(conn *pgx.Conn) {
	if conn != nil {
		delete(conn.PgConn().CustomData(), unreplicatedKey)
	}
}

// Replicated follows a commit that has succeeded under ctx. It returns ErrNotReplicated if the
// commit's wait for a standby was cancelled, and otherwise the result of [CheckLate]. conn may be nil.
func Replicated(ctx context.Context, conn *pgx.Conn) error {
	if conn != nil && conn.PgConn().CustomData()[unreplicatedKey] != nil {
		return storekit.WithContextErr(ctx, pgerr.ErrNotReplicated)
	}
	return CheckLate(ctx, conn)
}

// Replicated is the function [Replicated] for the commits since Acquire.
func (c *Conn) Replicated(ctx context.Context) error {
	if c.conn == nil {
		return CheckLate(ctx, c.resultConn)
	}
	return Replicated(ctx, c.conn)
}

// SkipResult reads the next result of a batch. If DB hides its connection, the result tells
// [Conn.Replicated] whether that connection sends cancel requests.
func (c *Conn) SkipResult(results pgx.BatchResults) error {
	if c.conn != nil {
		_, err := results.Exec()
		return err
	}
	rows, err := results.Query()
	if err != nil {
		return err
	}
	c.resultConn = rows.Conn()
	rows.Close()
	return rows.Err()
}

// CheckLate follows a commit that has succeeded under ctx, and returns an ErrLateCommit if ctx has
// ended. The driver may then have sent a cancel request, which ends the wait for a standby, and the
// server reports success all the same. conn is nil for a driver that is not known to be pgx.
func CheckLate(ctx context.Context, conn *pgx.Conn) error {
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

package pgxconn

import (
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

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

// Replicated returns ErrNotReplicated if the wait of an acknowledged commit was cancelled. conn
// may be nil.
func Replicated(conn *pgx.Conn) error {
	if conn != nil && conn.PgConn().CustomData()[unreplicatedKey] != nil {
		return pgerr.ErrNotReplicated
	}
	return nil
}

// Replicated is the function [Replicated] for the commits since Acquire.
func (c *Conn) Replicated() error { return Replicated(c.conn) }

// FromDriver returns the pgx connection below a driver.Conn, or nil for other drivers.
func FromDriver(conn any) *pgx.Conn {
	if c, ok := conn.(interface{ Conn() *pgx.Conn }); ok {
		return c.Conn()
	}
	return nil
}

package postgres

import (
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// ErrNotReplicated says that a commit's wait for a synchronous standby was cancelled:
// this server has committed, but a failover may lose the transaction. It is the cause of
// an ErrUnknownOutcome, on connections that [WatchReplication] prepared.
var ErrNotReplicated = errors.New("postgres: the commit's wait for a standby was cancelled")

// WatchReplication makes connections of cfg notice commits whose wait for a synchronous
// standby was cancelled: the server reports them as successful, with only a warning.
// [RunOnce], and a call of a [Store], a [RowTable] or a [Queue], then returns an
// ErrUnknownOutcome that also matches [ErrNotReplicated]. Repeating the call waits for
// the standby again: for this reason claims always write, and so do calls that find their
// work already done. A repeated callback has to write something itself, or the server
// waits for no standby.
//
// Call it before connecting; for a pool with its ConnConfig. An OnNotice that cfg already
// has is still called. WatchReplication has no effect where client_min_messages is error,
// which suppresses the warning, or where a wrapper hides the connection from the Store:
// its DB has to be a pgx pool or connection. An [SQLStore] and [NewConnector] honour it on
// pgx's driver. It changes nothing where replication is
// asynchronous.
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

const (
	// waitRoutine is the server's routine that waits for standbys, in every version.
	waitRoutine     = "SyncRepWaitForLSN"
	unreplicatedKey = "github.com/fenced-go/fenced/fencedstore/postgres: not replicated"
)

// forgetUnreplicated clears, at the beginning of a call, what earlier commits have noted.
func forgetUnreplicated(conn *pgx.Conn) {
	if conn != nil {
		delete(conn.PgConn().CustomData(), unreplicatedKey)
	}
}

// replicated returns ErrNotReplicated if the wait of an acknowledged commit was
// cancelled.
func replicated(conn *pgx.Conn) error {
	if conn != nil && conn.PgConn().CustomData()[unreplicatedKey] != nil {
		return ErrNotReplicated
	}
	return nil
}

// pgxConnOf returns the pgx connection below one of database/sql; nil for other drivers.
func pgxConnOf(driverConn any) *pgx.Conn {
	if c, ok := driverConn.(*sqlConn); ok {
		driverConn = c.Unwrap()
	}
	if c, ok := driverConn.(interface{ Conn() *pgx.Conn }); ok {
		return c.Conn()
	}
	return nil
}

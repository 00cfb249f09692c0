package migrate

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"time"

	"github.com/fenced-go/fenced/internal/retry"
)

// LockTimeout is how long [Up] waits for another process that migrates. A context may end the wait
// sooner. After this time the error is a context.DeadlineExceeded.
const LockTimeout = 5 * time.Minute

const (
	// lockName includes a hash of the database's name, because named locks are server-wide and
	// their names are limited to 64 characters.
	lockName      = "CONCAT('fenced:migrate:', LEFT(SHA2(DATABASE(), 256), 32))"
	lockPoll      = 50 * time.Millisecond
	unlockTimeout = 5 * time.Second
)

// locker serializes goose's migrations with a named lock (GET_LOCK) on the connection that
// migrates.
type locker struct{}

// SessionLock implements lock.SessionLocker. It polls, because a wait in the server could outlast
// the DSN's readTimeout.
func (locker) SessionLock(ctx context.Context, conn *sql.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, LockTimeout)
	defer cancel()
	for {
		locked, err := queryInt(ctx, conn, "SELECT GET_LOCK("+lockName+", 0)")
		if err != nil {
			discard(conn) // the server may have granted the lock despite the error
			return fmt.Errorf("take the migration lock: %w", err)
		}
		if locked == 1 {
			return nil
		}
		if !retry.Wait(ctx, lockPoll) {
			return fmt.Errorf("another process is still migrating: %w", ctx.Err())
		}
	}
}

// SessionUnlock implements lock.SessionLocker.
func (locker) SessionUnlock(ctx context.Context, conn *sql.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, unlockTimeout)
	defer cancel()
	released := false
	defer func() { // discard on an error, and if a tracer panics
		if !released {
			discard(conn)
		}
	}()
	if _, err := conn.ExecContext(ctx, "DO RELEASE_LOCK("+lockName+")"); err != nil {
		return fmt.Errorf("release the migration lock: %w", err)
	}
	released = true
	return nil
}

// discard closes conn, which frees its lock, instead of leaving it to the pool.
func discard(conn *sql.Conn) { _ = conn.Raw(func(any) error { return driver.ErrBadConn }) }

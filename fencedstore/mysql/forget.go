package mysql

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
)

// DefaultForgetMax is the default of [ForgetOptions].Max.
const DefaultForgetMax = 1000

// ForgetOptions configures [SQLStore.Forget]. A nil *ForgetOptions and the zero value mean the
// defaults.
type ForgetOptions struct {
	// Max limits how many resources one call forgets. Zero means DefaultForgetMax, which is also
	// the largest allowed value.
	Max int
	// OneCounter lets Forget accept fence IDs that are not timestamps. Set it only if a single
	// counter issues the IDs for all resources.
	OneCounter bool
}

// Forget deletes the marks of resources whose newest fence was claimed more than age ago, and
// returns how many it deleted. age must be at least an hour. A resource with an open guarded
// transaction is skipped, and does not count towards Max.
//
// Run Forget periodically, in a loop until it returns less than Max. Each call on a store resumes
// where the last one stopped. The whole loop costs about two table scans, because the final call
// searches the entire table again.
//
// Older holders stay locked out. The store keeps one ID, the floor, that is at least as high as
// every forgotten fence. On a resource without a mark, a fence at or below the floor fails with a
// *[fencedstore.StaleError].
//
// Because all resources share the floor, their fence IDs must come from one increasing sequence,
// such as the timestamps of package fencedlock. If a fence ID is not a timestamp, Forget fails with
// [ErrNumbering], unless OneCounter is set.
//
// The account needs DELETE on fenced_marks, or Forget fails with [ErrRights]. After any error, the
// returned count is a lower bound. After an ErrUnknownOutcome, call Forget again.
func (s *SQLStore) Forget(ctx context.Context, age time.Duration, opts *ForgetOptions) (int64, error) {
	o := *cmp.Or(opts, &ForgetOptions{})
	if err := storekit.CheckForget(age, o.Max, DefaultForgetMax, pkg.Invalid); err != nil {
		return 0, err
	}
	return storekit.ForgetUpTo(cmp.Or(o.Max, DefaultForgetMax), func(limit int) (found []string, deleted int64, err error) {
		deleted, err = withConn(ctx, s, "forget", func(c *conn) (int64, error) {
			if _, err := c.readFloor(ctx); err != nil {
				return 0, err
			}
			old, err := c.oldMarks(ctx, age, *cmp.Or(s.forgetAfter.Load(), new("")), limit)
			if err != nil || len(old) == 0 {
				return 0, asSetupError(err)
			}
			for _, m := range old {
				found = append(found, m.resource)
			}
			return s.forgetMarks(ctx, c, old, o.OneCounter)
		})
		return found, deleted, err
	})
}

// forgetMarks deletes the given marks unless they are in use, and makes sure that their fences stay
// stale.
func (s *SQLStore) forgetMarks(ctx context.Context, c *conn, old []oldMark, oneCounter bool) (int64, error) {
	floor, err := floorAbove(old, oneCounter)
	if err != nil {
		return 0, err
	}
	// A forgotten fence must never be claimed again. Before deleting the marks, raise the floor:
	// the ID that a claim must exceed if its resource has no mark.
	if err := c.raiseFloor(ctx, "forget", floor); err != nil {
		return 0, err
	}
	s.forgetAfter.Store(&old[len(old)-1].resource)
	return c.deleteMarks(ctx, old)
}

type oldMark struct {
	resource string // in hexadecimal
	id       int64
	now      time.Time // by the server's clock
}

// oldMarks lists up to limit marks that are older than age, in resource order. It starts just past
// the cursor "after", a resource name in hexadecimal, and wraps around at the end of the table.
func (c *conn) oldMarks(ctx context.Context, age time.Duration, after string, limit int) (old []oldMark, err error) {
	for _, side := range []string{">", "<="} {
		rows, err := c.QueryAll(ctx, fmt.Sprintf("SELECT HEX(resource), fence_id, UNIX_TIMESTAMP() FROM %s WHERE resource %s X'%s'"+
			" AND claimed_at < UTC_TIMESTAMP(6) - INTERVAL %d MICROSECOND ORDER BY resource LIMIT %d", c.marks, side, after, age.Microseconds(), limit-len(old)))
		if err != nil {
			return nil, err
		}
		for _, row := range rows {
			old = append(old, oldMark{row[0], parseInt(row[1]), time.Unix(parseInt(row[2]), 0)})
		}
	}
	return old, nil
}

func floorAbove(old []oldMark, oneCounter bool) (floor int64, err error) {
	for _, m := range old {
		ownNumbering := !oneCounter && !storekit.IsClockID(m.id, m.now)
		if m.id > storekit.MaxFloor || ownNumbering {
			return 0, fmt.Errorf("%w: %d in fenced_marks; if one counter numbers all resources, set OneCounter", ErrNumbering, m.id)
		}
		floor = max(floor, m.id)
	}
	return floor, nil
}

func (c *conn) raiseFloor(ctx context.Context, op string, floor int64) error {
	_, err := c.exec(ctx, fmt.Sprintf("UPDATE %s SET n = GREATEST(n, %d) WHERE name = 'floor'", c.state, floor))
	return asWriteError(ctx, op, fencedstore.Fence{}, err)
}

// deleteMarks deletes the given marks in one transaction. It skips any that were claimed again or
// are locked by a guard.
func (c *conn) deleteMarks(ctx context.Context, old []oldMark) (int64, error) {
	// Keep the connection's next user from inheriting the timeout that we set below.
	defer c.Discard()
	// Set a short idle timeout, in case this process pauses inside the transaction. Our row locks
	// would block claims, and a claim can evict only guarded transactions.
	if _, err := c.exec(ctx, "SET @@wait_timeout = 10"); err != nil {
		return 0, err
	}
	// Use the driver's transaction. A sql.Conn that finds its connection broken would wait forever
	// for its open sql.Tx.
	ctx = c.Unguarded(ctx)
	var deleted int64
	err := c.WithDriver(func(conn sqldriver.Conn) error {
		tx, err := conn.BeginTx(ctx, driver.TxOptions{Isolation: driver.IsolationLevel(sql.LevelRepeatableRead)})
		if err != nil {
			return err
		}
		tx = withGrace(ctx, conn, tx)
		for chunk := range slices.Chunk(old, maxUnion) {
			n, err := c.deleteUnlocked(ctx, conn, chunk)
			if err := cmp.Or(err, ctx.Err()); err != nil {
				_ = tx.Rollback()
				return asSetupError(err)
			}
			deleted += n
		}
		return asWriteError(ctx, "forget", fencedstore.Fence{}, tx.Commit())
	})
	if err != nil {
		return 0, err
	}
	return deleted, nil
}

// deleteUnlocked deletes each of the given marks, unless its row is locked or now has another fence
// ID. It selects each row separately, because WHERE resource IN (...) could block on guards of
// other rows.
func (t *tables) deleteUnlocked(ctx context.Context, conn sqldriver.Conn, old []oldMark) (int64, error) {
	selects := make([]string, len(old))
	for i, m := range old {
		selects[i] = fmt.Sprintf("(SELECT HEX(resource) FROM %s WHERE resource = X'%s' AND fence_id = %d FOR UPDATE SKIP LOCKED)", t.marks, m.resource, m.id)
	}
	rows, err := conn.QueryAll(ctx, union(selects))
	for i := 0; err == nil && i < len(rows); i++ {
		err = conn.Run(ctx, fmt.Sprintf("DELETE FROM %s WHERE resource = X'%s'", t.marks, rows[i][0]))
	}
	return int64(len(rows)), err
}

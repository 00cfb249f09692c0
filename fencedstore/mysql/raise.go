package mysql

import (
	"context"
	"fmt"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
)

// raisePageSize is the maximum number of rows that Raise updates in one statement.
const raisePageSize = 1000

// Raise makes every fence below id stale, on all resources, and returns how many marks it raised.
// Call it after the database was restored, and after every failover.
//
// If id is 0, Raise treats fence IDs as timestamps, and fails with [ErrNumbering] if they are not.
// It picks an ID one hour past the server's clock or the newest fence, whichever is later.
//
// Raise updates the marks in batches. Each batch waits for the guarded transactions on its marks,
// and fails with [ErrBusy] after the server's innodb_lock_wait_timeout. After any error, call Raise
// again.
func (s *SQLStore) Raise(ctx context.Context, id int64) (int64, error) {
	if id < 0 || id > storekit.MaxFloor {
		return 0, pkg.Invalid("id", "must be from 0 to 2^62 - 2")
	}
	return withConn(ctx, s, "raise", func(c *conn) (lifted int64, err error) {
		floor, err := c.readFloor(ctx)
		if err == nil && id == 0 {
			id, err = c.aboveAllFences(ctx, floor)
		}
		if err == nil {
			// First raise the floor, the lower bound for new marks. Otherwise a claim could insert
			// a mark below id into a part of the table that the loop has already done.
			err = c.raiseFloor(ctx, "raise", id)
		}
		var after string
		for err == nil {
			var n int64
			n, after, err = c.raisePage(ctx, id, after)
			lifted += n
			if after == "" { // the end of the table
				break
			}
		}
		return lifted, err
	})
}

func (c *conn) aboveAllFences(ctx context.Context, floor int64) (int64, error) {
	rows, err := c.QueryAll(ctx, "SELECT MIN(fence_id), MAX(fence_id), UNIX_TIMESTAMP() FROM "+c.marks)
	if err != nil {
		return 0, err
	}
	newest := max(floor, parseInt(rows[0][1]), time.Unix(parseInt(rows[0][2]), 0).UnixMicro())
	for _, id := range []int64{floor, parseInt(rows[0][0]), newest} {
		if id != 0 && !storekit.IsClockID(id, time.UnixMicro(storekit.MaxFloor).Add(-time.Hour)) {
			return 0, fmt.Errorf("%w: one is %d; pass an id above all that were issued", ErrNumbering, id)
		}
	}
	return newest + time.Hour.Microseconds(), nil
}

// raisePage raises one page of marks to id, and gives them a dummy holder that matches no fence.
// The parameter "after" is the last resource of the previous page, in hexadecimal. The result
// "last" is the last resource of this page, or "" at the end of the table.
func (c *conn) raisePage(ctx context.Context, id int64, after string) (lifted int64, last string, err error) {
	page := fmt.Sprintf("resource > X'%s'", after)
	rows, err := c.QueryAll(ctx, fmt.Sprintf("SELECT HEX(resource) FROM %s WHERE %s ORDER BY resource LIMIT %d, 1", c.marks, page, raisePageSize-1))
	if err != nil {
		return 0, "", err
	}
	if len(rows) > 0 {
		last = rows[0][0]
		page += fmt.Sprintf(" AND resource <= X'%s'", last)
	}
	lifted, err = c.exec(ctx, fmt.Sprintf("UPDATE %s SET fence_id = %d, holder = X'00', claimed_at = UTC_TIMESTAMP(6) WHERE %s AND fence_id < %[2]d", c.marks, id, page))
	switch {
	case hasCode(err, codeDeadlock, codeSnapshot):
		return c.raisePage(ctx, id, after)
	case hasCode(err, codeLockTimeout):
		return 0, "", fmt.Errorf("%w: find it with Inspect, and end it with Evict: %w", ErrBusy, err)
	}
	return lifted, last, asWriteError(ctx, "raise", fencedstore.Fence{}, err)
}

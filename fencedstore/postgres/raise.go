package postgres

import "context"

// Raise makes every fence below id stale, on all resources, and returns how many marks it lifted.
// Call it after the database was restored or lost commits in a failover. An id of 0 means an
// hour above both the clock and the newest mark; that is an [ErrNumbering] unless all fences come
// from clocks. Tables in row mode are not changed.
//
// It waits up to a minute for guarded transactions, and new ones wait for it. The role needs
// EXECUTE on fencedstore.raise. After an unknown outcome, call it again.
func (s *Store) Raise(ctx context.Context, id int64) (int64, error) {
	if id < 0 || id >= 1<<62 {
		return 0, invalid("id", "must be from 0 to 2^62 - 1")
	}
	return s.changeMarks(ctx, "raise", statement{"select fencedstore.raise(nullif($1::int8, 0))", []any{id}})
}

package postgres

import (
	"context"
	"database/sql"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
)

// InTxMany is [Store.InTx] under the guard of several claimed fences. Their order does not matter:
// guards lock resources in a fixed order, so they cannot deadlock.
//
// The errors differ as follows:
//
//   - If fs is empty or repeats a resource, InTxMany sends nothing and returns a *[FencesError].
//   - If several fences are refused, the error names the one that comes first in fs.
//   - An ErrUnknownOutcome names fs[0].
//   - Too many fences in open transactions can cause [ErrLockTableFull].
func (s *Store) InTxMany(ctx context.Context, fs []fencedstore.Fence, fn func(tx pgx.Tx) error) error {
	return s.InTxManyOptions(ctx, fs, pgx.TxOptions{}, fn)
}

// InTxManyOptions is [Store.InTxOptions] for several fences, with the rules of [Store.InTxMany].
func (s *Store) InTxManyOptions(ctx context.Context, fs []fencedstore.Fence, opts pgx.TxOptions, fn func(tx pgx.Tx) error) error {
	all, err := newFences(fs)
	if err != nil {
		return err
	}
	return s.runner.InTx(ctx, s.database.Given(ctx, all...), opts, fn)
}

// SendBatchMany is [Store.SendBatch] for several fences, with the rules of [Store.InTxMany].
func (s *Store) SendBatchMany(ctx context.Context, fs []fencedstore.Fence, b *pgx.Batch) error {
	all, err := newFences(fs)
	if err != nil {
		return err
	}
	return s.runner.SendBatch(ctx, s.database.Given(ctx, all...), b)
}

// GuardMany is [Guard] for several fences, with the rules of [Store.InTxMany]. Pass all fences of
// the transaction in one call. Separate calls are safe, but while claims queue, two transactions
// that guard in different orders block each other for deadlock_timeout.
func GuardMany(ctx context.Context, tx pgx.Tx, fs []fencedstore.Fence) error {
	all, err := newFences(fs)
	if err != nil {
		return err
	}
	return guardTx(ctx, tx, all...)
}

// GuardManySQL is [GuardMany] for database/sql.
func GuardManySQL(ctx context.Context, tx *sql.Tx, fs []fencedstore.Fence) error {
	all, err := newFences(fs)
	if err != nil {
		return err
	}
	return guardSQLTx(ctx, tx, all...)
}

// newFences copies and checks the caller's list.
func newFences(given []fencedstore.Fence) ([]fencedstore.Fence, error) {
	if len(given) == 0 {
		return nil, &FencesError{Reason: "the list is empty"}
	}
	seen := make(map[string]fencedstore.Fence, len(given))
	for _, f := range given {
		if err := f.Validate(); err != nil {
			return nil, err
		}
		if other, twice := seen[f.Resource]; twice {
			reason := fmt.Sprintf("%v is named twice", f)
			if other != f {
				reason = fmt.Sprintf("%v and %v have the same resource", other, f)
			}
			return nil, &FencesError{Resource: f.Resource, Reason: reason}
		}
		seen[f.Resource] = f
	}
	return slices.Clone(given), nil
}

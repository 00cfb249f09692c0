package postgres

import (
	"context"
	"database/sql"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
)

// InTxMany is [Store.InTx] for work on several resources at once: all of fs guard the transaction.
// Each fence must have been claimed. The order of fs does not matter: guards always lock resources
// in a fixed order, so they cannot deadlock, even while claims are waiting.
//
// With several fences, the errors differ as follows:
//
//   - If fs is empty or repeats a resource, InTxMany sends nothing and returns a *[FencesError].
//   - If several fences are refused, the error names the one that comes first in fs.
//   - An ErrUnknownOutcome names fs[0].
//   - Too many fences in open transactions can cause [ErrLockTableFull].
//
// This call is for advanced use. Prefer [Store.RepoWith] or [OpenSQL], which take all fences from
// the context.
func (s *Store) InTxMany(ctx context.Context, fs []fencedstore.Fence, fn func(tx pgx.Tx) error) error {
	return s.InTxManyOptions(ctx, fs, pgx.TxOptions{}, fn)
}

// InTxManyOptions is [Store.InTxMany] with an isolation level and access mode,
// as in [Store.InTxOptions].
//
// This call is for advanced use. Prefer [Store.RepoWith] or [OpenSQL], which take all fences from
// the context.
func (s *Store) InTxManyOptions(ctx context.Context, fs []fencedstore.Fence, opts pgx.TxOptions, fn func(tx pgx.Tx) error) error {
	all, err := newFences(fs)
	if err != nil {
		return err
	}
	return s.runner.InTx(ctx, s.database.Given(ctx, all...), opts, fn)
}

// SendBatchMany is [Store.SendBatch] under the guard of several fences, with
// the rules of [Store.InTxMany].
//
// This call is for advanced use. Prefer [Store.RepoWith] or [OpenSQL], which take all fences from
// the context.
func (s *Store) SendBatchMany(ctx context.Context, fs []fencedstore.Fence, b *pgx.Batch) error {
	all, err := newFences(fs)
	if err != nil {
		return err
	}
	return s.runner.SendBatch(ctx, s.database.Given(ctx, all...), b)
}

// GuardMany is [Guard] for several fences in one statement, with the rules of [Store.InTxMany].
// Pass all fences of the transaction in one call. With separate calls, two transactions may lock
// their resources in different orders, and block each other.
//
// This call is for advanced use. Prefer [Store.RepoWith] or [OpenSQL], which take all fences from
// the context.
func GuardMany(ctx context.Context, tx pgx.Tx, fs []fencedstore.Fence) error {
	all, err := newFences(fs)
	if err != nil {
		return err
	}
	return guardTx(ctx, tx, all...)
}

// GuardManySQL is [GuardMany] for database/sql, see [GuardSQL].
//
// This call is for advanced use. Prefer [Store.RepoWith] or [OpenSQL], which take all fences from
// the context.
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

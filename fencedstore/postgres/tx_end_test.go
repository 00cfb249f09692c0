package postgres_test

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

type rewriteTo string

func (r rewriteTo) RewriteQuery(context.Context, *pgx.Conn, string, []any) (string, []any, error) {
	return string(r), nil, nil
}

// waysToSend are all ways to get a text into a transaction. hidden says that its text
// cannot be seen beforehand.
var waysToSend = map[string]struct {
	hidden bool
	send   func(ctx context.Context, tx pgx.Tx, sql string) error
}{
	"Exec":     {false, func(ctx context.Context, tx pgx.Tx, sql string) error { return errorOf(tx.Exec(ctx, sql)) }},
	"QueryRow": {false, func(ctx context.Context, tx pgx.Tx, sql string) error { return tx.QueryRow(ctx, sql).Scan() }},
	"Query": {false, func(ctx context.Context, tx pgx.Tx, sql string) error {
		rows, _ := tx.Query(ctx, sql)
		rows.Close()
		return rows.Err()
	}},
	"SendBatch": {false, func(ctx context.Context, tx pgx.Tx, sql string) error {
		return tx.SendBatch(ctx, batchOf("select 1", sql)).Close()
	}},
	"Prepare": {false, func(ctx context.Context, tx pgx.Tx, sql string) error { return errorOf(tx.Prepare(ctx, "a name", sql)) }},
	"savepoint": {false, func(ctx context.Context, tx pgx.Tx, sql string) error {
		return pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error { return errorOf(tx.Exec(ctx, sql)) })
	}},
	"Conn": {true, func(ctx context.Context, tx pgx.Tx, sql string) error { return errorOf(tx.Conn().Exec(ctx, sql)) }},
	"rewriter": {true, func(ctx context.Context, tx pgx.Tx, sql string) error {
		return errorOf(tx.Exec(ctx, "select 1", rewriteTo(sql)))
	}},
}

func TestNoStatementOutlivesTheGuard(t *testing.T) {
	t.Parallel()
	s, pool := setUp(t)
	ctx := t.Context()
	for name, way := range waysToSend {
		for _, sql := range []string{"COMMIT AND CHAIN", "commit; begin", "rollback and chain", "/* c */ END"} {
			key := name + ": " + sql
			err := s.InTx(ctx, claimed(t, s, key, 1), func(tx pgx.Tx) error {
				_ = put(ctx, tx, "before "+key)
				_ = way.send(ctx, tx, sql) // a careless caller goes on
				claimed(t, s, key, 2)
				_ = put(ctx, tx, key)
				return nil
			})
			want := fencedstore.ErrInvalidArgument
			if way.hidden {
				want = fencedstore.ErrUnknownOutcome
			}
			if !errors.Is(err, want) || value(t, pool, key) != "" || !way.hidden && value(t, pool, "before "+key) != "" {
				t.Errorf("%s: got %v and wrote %q, want %v and no write", key, err, value(t, pool, key), want)
			}
		}
	}
}

func TestResultOfACallbackSaysWhatHappened(t *testing.T) {
	t.Parallel()
	s, pool := setUp(t)
	ctx, f := t.Context(), claimed(t, s, "r", 1)
	for name, c := range map[string]struct {
		end       func(tx pgx.Tx) error
		committed bool
		want      error
	}{
		"Commit":                {func(tx pgx.Tx) error { return tx.Commit(ctx) }, true, nil},
		"Commit, then Rollback": {func(tx pgx.Tx) error { defer func() { _ = tx.Rollback(ctx) }(); return tx.Commit(ctx) }, true, nil},
		"Commit, then an error": {func(tx pgx.Tx) error { return errors.Join(tx.Commit(ctx), errCallback) }, true, errCallback},
		"failed Commit ignored": {func(tx pgx.Tx) error { _, _ = tx.Exec(ctx, "select 1/0"); _ = tx.Commit(ctx); return nil }, false, pgx.ErrTxCommitRollback},
		"Rollback":              {func(tx pgx.Tx) error { return tx.Rollback(ctx) }, false, pgx.ErrTxClosed},
		"harmless use of Conn":  {func(tx pgx.Tx) error { return tx.Conn().Ping(ctx) }, true, nil},
		"END of a routine": {func(tx pgx.Tx) error {
			return errorOf(tx.Exec(ctx, "create or replace function one() returns int begin atomic select 1; end; savepoint s; rollback to s"))
		}, true, nil},
	} {
		work := func(key string) func(pgx.Tx) error {
			return func(tx pgx.Tx) error { return errors.Join(put(ctx, tx, key), c.end(tx)) }
		}
		ran, once := postgres.RunOnce(ctx, pool, name, work("RunOnce, "+name))
		for key, err := range map[string]error{"RunOnce, " + name: once, name: s.InTx(ctx, f, work(name))} {
			_, afterCommit := errors.AsType[*postgres.CallbackError](err)
			wrote := value(t, pool, key) != ""
			if !errors.Is(err, c.want) || wrote != c.committed || ran != c.committed || (err == nil || afterCommit) != c.committed {
				t.Errorf("%s: got %v, wrote %v, ran %v", key, err, wrote, ran)
			}
		}
	}
}

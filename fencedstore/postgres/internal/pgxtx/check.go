package pgxtx

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/sqlscan"
)

// checkQueued refuses a text that a guarded batch cannot hold. The simple protocol joins
// the texts of a batch, so the next text would begin inside an unterminated string or
// comment. A text without a statement has no result there, and pgx panics for some.
func checkQueued(text sqltext.Text) error {
	switch err := pgguard.CheckAutocommit(text); {
	case err != nil:
		return err
	case text.Unterminated:
		return pgerr.Package.Invalid("sql", "ends inside a string, a quoted name or a comment")
	case text.Statements == 0:
		return pgerr.Package.Invalid("sql", "has no statement")
	}
	return nil
}

// checkBatch is checkQueued for all of queries. mayCommit names the first statement that
// needs a transaction block, because it could commit the implicit transaction of a batch.
func checkBatch(queries []*pgx.QueuedQuery) (mayCommit string, err error) {
	for _, q := range queries {
		text := sqlscan.Scan(q.SQL)
		if err := checkQueued(text); err != nil {
			return "", err
		}
		if mayCommit == "" {
			mayCommit = text.Find(sqltext.MayCommit)
		}
	}
	return mayCommit, nil
}

// refuseMayCommit returns the error for a command that may commit, in a call without a
// transaction block. It returns nil for no command.
func refuseMayCommit(command string) error {
	if command == "" {
		return nil
	}
	return pgerr.Package.Invalid("sql", fmt.Sprintf("has a statement %s, which may end the guard with its transaction: use InTx or Repo", command))
}

// fitsBatch reports whether a call of Exec or Query means the same in a batch with its guard.
func fitsBatch(text sqltext.Text, args []any) bool {
	for _, arg := range args {
		switch arg.(type) {
		case pgx.QueryExecMode, pgx.QueryResultFormats, pgx.QueryResultFormatsByOID:
			return false
		}
	}
	return text.Statements == 1 && !text.Unterminated && !text.Has(sqltext.MayCommit|sqltext.SetTransaction)
}

// hasParameters reports whether args are sure to leave a statement with parameters.
func hasParameters(ctx context.Context, sql string, args []any) bool {
	if len(args) == 0 {
		return false
	}
	rewriter, ok := args[0].(pgx.QueryRewriter)
	if !ok {
		return true
	}
	switch rewriter.(type) {
	case pgx.NamedArgs, pgx.StrictNamedArgs: // these need no connection, and have no effects
		_, rewritten, _ := rewriter.RewriteQuery(ctx, nil, sql, nil)
		return len(rewritten) > 0
	}
	return false
}

// errBatchBeginsTx is about a batch made with Batch.BeginTx.
var errBatchBeginsTx = errors.New("the batch begins a transaction of its own: use InTxOptions")

// beginsTx reports whether Batch.BeginTx was called, which pgx shows in no other way.
func beginsTx(b *pgx.Batch) bool { return pgx.FailedBatchResults(b, errBatchBeginsTx).Tx() != nil }

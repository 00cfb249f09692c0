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

// checkQueued rejects SQL that cannot be part of a guarded batch.
func checkQueued(text sqltext.Text) error {
	switch err := pgguard.CheckAutocommit(text); {
	case err != nil:
		return err
	case text.Unterminated:
		// The simple protocol joins a batch into one string, so this SQL would swallow the next
		// query.
		return pgerr.Package.Invalid("sql", "ends inside a string, a quoted name or a comment")
	case text.Statements == 0:
		// In the simple protocol, empty SQL yields no result, which can make pgx panic.
		return pgerr.Package.Invalid("sql", "has no statement")
	}
	return nil
}

// checkBatch calls checkQueued for each query. mayCommit names the first command, such as CALL,
// that could commit midway and so end the guard. Such a batch needs an explicit transaction.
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

// refuseMayCommit returns the error for a command, such as CALL, that could commit if it ran
// without an explicit transaction. It returns nil if command is empty.
func refuseMayCommit(command string) error {
	if command == "" {
		return nil
	}
	return pgerr.Package.Invalid("sql", fmt.Sprintf("has a statement %s, which may end the guard with its transaction: use InTx or Repo", command))
}

// fitsBatch reports whether an Exec or Query can be sent in one batch with its guard without
// changing its behavior.
func fitsBatch(text sqltext.Text, args []any) bool {
	for _, arg := range args {
		switch arg.(type) {
		case pgx.QueryExecMode, pgx.QueryResultFormats, pgx.QueryResultFormatsByOID:
			return false
		}
	}
	return text.Statements == 1 && !text.Unterminated && !text.Has(sqltext.MayCommit|sqltext.SetTransaction)
}

// hasParameters reports whether the statement is certain to have bind parameters after any query
// rewriter in args has run.
func hasParameters(ctx context.Context, sql string, args []any) bool {
	if len(args) == 0 {
		return false
	}
	rewriter, ok := args[0].(pgx.QueryRewriter)
	if !ok {
		return true
	}
	switch rewriter.(type) {
	case pgx.NamedArgs, pgx.StrictNamedArgs: // safe to run here: these rewriters need no connection, and have no side effects
		_, rewritten, _ := rewriter.RewriteQuery(ctx, nil, sql, nil)
		return len(rewritten) > 0
	}
	return false
}

// errBatchBeginsTx rejects a batch on which Batch.BeginTx was called.
var errBatchBeginsTx = errors.New("the batch begins a transaction of its own: use InTxOptions")

// beginsTx reports whether Batch.BeginTx was called on b. pgx has no accessor for that, so build
// dummy results and check whether they carry a transaction.
func beginsTx(b *pgx.Batch) bool { return pgx.FailedBatchResults(b, errBatchBeginsTx).Tx() != nil }

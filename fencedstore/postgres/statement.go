package postgres

import (
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/sqlscan"
)

// checkAutocommit refuses a text that cannot run in a guarded transaction made for it.
func checkAutocommit(text sqlscan.Text) error {
	if command := text.Find(sqlscan.Begin | sqlscan.End | sqlscan.Savepoint); command != "" {
		return invalid("sql", fmt.Sprintf("has a statement %s, which may end the guard with its transaction: use BeginTx or InTx", command))
	}
	if command := text.Find(sqlscan.Standalone); command != "" {
		return invalid("sql", fmt.Sprintf("has a statement %s, which cannot run in a transaction and so cannot be guarded: send it without a fence", command))
	}
	if text.Has(sqlscan.ClientCopy) { // the server would wait for rows that never come
		return invalid("sql", "has a COPY from or to the client: use InTx, and CopyFrom of its transaction or CopyTo of its connection")
	}
	return nil
}

// checkInTx refuses a text that would end a guarded transaction, which the caller then
// rolls back. closed is the client's error for a transaction that has ended.
func checkInTx(text sqlscan.Text, closed error) error {
	command := text.Find(sqlscan.End)
	if command == "" {
		return nil
	}
	return &fencedstore.ArgumentError{
		Package: "postgres", Name: "sql", Err: closed,
		Reason: fmt.Sprintf("has a statement %s, which would end the guard: nothing is committed; call Commit or Rollback instead", command),
	}
}

// checkQueued refuses a text that a guarded batch cannot hold. The simple protocol joins
// the texts of a batch, so the next one would begin inside an unterminated string or
// comment. A text without a statement has no result there, and pgx panics for some.
func checkQueued(text sqlscan.Text) error {
	switch err := checkAutocommit(text); {
	case err != nil:
		return err
	case text.Unterminated:
		return invalid("sql", "ends inside a string, a quoted name or a comment")
	case text.Statements == 0:
		return invalid("sql", "has no statement")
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
			mayCommit = text.Find(sqlscan.MayCommit)
		}
	}
	return mayCommit, nil
}

// refuseMayCommit is the error for such a statement in a call without a transaction block,
// and nil for no command.
func refuseMayCommit(command string) error {
	if command == "" {
		return nil
	}
	return invalid("sql", fmt.Sprintf("has a statement %s, which may end the guard with its transaction: use InTx or Repo", command))
}

// fitsBatch reports whether a call of Exec or Query means the same in a batch with its guard.
func fitsBatch(text sqlscan.Text, args []any) bool {
	for _, arg := range args {
		switch arg.(type) {
		case pgx.QueryExecMode, pgx.QueryResultFormats, pgx.QueryResultFormatsByOID:
			return false
		}
	}
	return text.Statements == 1 && !text.Unterminated && !text.Has(sqlscan.MayCommit)
}

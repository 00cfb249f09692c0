package wrappertest

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv/parity"
)

// differences are deliberate, and the documentation of package postgres lists each.
var differences = []parity.Difference{
	{
		Reason: "COMMIT, ROLLBACK and PREPARE TRANSACTION as text would end the guard, and are refused",
		Explains: func(m parity.Mismatch) bool {
			return m.Refuses(`(^|; )(COMMIT|ROLLBACK|PREPARE TRANSACTION '\w+')(;|$)`)
		},
		Diverges: true,
	},
	{
		Reason: "BEGIN as text, and commands that cannot run in a transaction, cannot be guarded and are refused",
		Explains: func(m parity.Mismatch) bool {
			return !m.InTx && m.Refuses(`^(BEGIN|SAVEPOINT|RELEASE|ROLLBACK TO|VACUUM|CREATE INDEX CONCURRENTLY|DISCARD ALL)`)
		},
		Diverges: true,
	},
	{
		Reason: "a statement outside a transaction runs in one: a procedure cannot commit, and LOCK and DECLARE pass",
		Explains: func(m parity.Mismatch) bool {
			return m.Bare.Err == nil && sqlState(m.Wrapped.Err) == "2D000" || sqlState(m.Bare.Err) == "25P01" && m.Wrapped.Err == nil
		},
		Diverges: true,
	},
	{
		Reason: "a statement outside a transaction is rolled back if the driver cannot read its result",
		Explains: func(m parity.Mismatch) bool {
			return !m.InTx && m.Driver == "pg" && m.Step.Kind != parity.ExecStep && strings.Contains(m.Step.SQL, "; ") &&
				m.BareErr.Err != nil && m.BareErr.Value == m.WrappedErr.Value
		},
		Diverges: true,
	},
	{
		Reason: "outside a transaction, Query may return the error that the driver reports with the rows",
		Explains: func(m parity.Mismatch) bool {
			return !m.InTx && m.Step.Kind != parity.ExecStep && m.BareErr.Err != nil && m.BareErr.Value == m.WrappedErr.Value
		},
	},
	{
		Reason: "in a failed transaction, pgx's statement cache decides whether Query or the rows report 25P02",
		Explains: func(m parity.Mismatch) bool {
			return m.InTx && m.BareErr.Call != m.WrappedErr.Call && sqlState(m.BareErr.Err) == "25P02" && sqlState(m.WrappedErr.Err) == "25P02"
		},
	},
	{
		Reason: "a read-only session is taken for a former primary: it is replaced, or the error also matches ErrReadOnly",
		Explains: func(m parity.Mismatch) bool {
			return sqlState(m.BareErr.Err) == "25006" && (!m.InTx && m.Wrapped.Err == nil || errors.Is(m.WrappedErr.Err, fencedpg.ErrReadOnly))
		},
		Diverges: true,
	},
	{
		Reason: "a guarded transaction obeys default_transaction_read_only, which lib/pq's BEGIN READ WRITE overrides",
		Explains: func(m parity.Mismatch) bool {
			isDefault := func(st parity.Step) bool { return st.SQL == "SET default_transaction_read_only = on" }
			return m.Driver == "postgres" && m.InTx && slices.ContainsFunc(m.Before, isDefault)
		},
		Diverges: true,
	},
	{
		Reason: "pgdriver closes its connection when the wrapper finds that a transaction has failed",
		Explains: func(m parity.Mismatch) bool {
			return m.Driver == "pg" && m.Step.Kind == parity.CommitStep && m.Bare.Err == nil && sqlState(m.Wrapped.Err) == "25P02"
		},
		Diverges: true,
	},
	{
		Reason: "Commit of a transaction that has failed or lost its connection says that it was rolled back",
		Explains: func(m parity.Mismatch) bool {
			return m.Step.Kind == parity.CommitStep && m.Wrapped.Err != nil && strings.Contains(m.Wrapped.Err.Error(), "was rolled back") &&
				(m.Bare.Err != nil || m.Driver == "pg")
		},
	},
	{
		Reason: "Rollback of a Repo's transaction succeeds on a closed connection, which has rolled back as well",
		Explains: func(m parity.Mismatch) bool {
			return m.Driver == Repo.Name && m.Step.Kind == parity.RollbackStep && errors.Is(m.Bare.Err, pgconn.ErrConnClosed) && m.Wrapped.Err == nil
		},
	},
	{
		Reason: "SET TRANSACTION works in a batch, where pgx would have described the next statement first",
		Explains: func(m parity.Mismatch) bool {
			return m.Step.Kind == batchStep && sqlState(m.Bare.Err) == "25001" && m.Wrapped.Err == nil
		},
		Diverges: true,
	},
	{
		Reason: "a Repo's batch in the simple protocol finds no prepared statement, and so no outdated one",
		Explains: func(m parity.Mismatch) bool {
			return m.Driver == Repo.Name && !m.InTx && m.Step.IsPrepared && m.SinceAlter > 0 && sqlState(m.BareErr.Err) == "0A000"
		},
		Diverges: true,
	},
	{
		Reason: "the error of a call whose context has ended is wrapped, and also matches the context's cause",
		Explains: func(m parity.Mismatch) bool {
			ended := m.Step.Timeout > 0 && !errors.Is(m.Bare.Err, context.DeadlineExceeded) && errors.Is(m.Wrapped.Err, context.DeadlineExceeded) ||
				m.Step.IsCanceled && errors.Is(m.Wrapped.Err, context.Canceled)
			return ended && m.Bare.Call == m.Wrapped.Call && m.Bare.Err != nil && sqlState(m.Bare.Err) == sqlState(m.Wrapped.Err)
		},
	},
	{
		Reason: "at repeatable read and serializable, the snapshot is taken at BEGIN",
		Explains: func(m parity.Mismatch) bool {
			return len(m.Before) == 2 && m.Before[0].Opts.Isolation >= sql.LevelRepeatableRead && m.Before[1].IsElsewhere
		},
		Diverges: true,
	},
	{
		Reason: "a Repo's batch whose context ends may have been committed: ErrUnknownOutcome",
		Explains: func(m parity.Mismatch) bool {
			lost := func(sentinel error) bool { return !errors.Is(m.Wrapped.Err, sentinel) }
			return m.Driver == Repo.Name && !m.InTx && m.Step.Timeout > 0 && m.Bare.Call == m.Wrapped.Call && m.Bare.Err != nil &&
				errors.Is(m.Wrapped.Err, fencedstore.ErrUnknownOutcome) &&
				sqlState(m.Bare.Err) == sqlState(m.Wrapped.Err) && !slices.ContainsFunc(m.Bare.Matches, lost)
		},
	},
}

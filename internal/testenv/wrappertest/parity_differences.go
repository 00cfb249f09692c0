package wrappertest

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

// mismatch is the first observation of a step in which the two handles differ.
type mismatch struct {
	driver              Driver
	step                step
	inTx                bool
	sinceAlter          int // runs of the operation since a column changed its type
	bare, wrapped       observation
	bareErr, wrappedErr observation // the first errors of the step
}

// difference is a deliberate exception from the rule. docs/postgres.md lists each.
type difference struct {
	reason   string
	explains func(m mismatch) bool
	diverges bool // the sessions or the data differ afterwards, which ends the comparison
}

var differences = []difference{
	{
		reason:   "COMMIT, ROLLBACK and PREPARE TRANSACTION as text would end the guard, and are refused",
		explains: func(m mismatch) bool { return m.refuses(`(^|; )(COMMIT|ROLLBACK|PREPARE TRANSACTION '\w+')(;|$)`) },
		diverges: true,
	},
	{
		reason: "BEGIN as text, and commands that cannot run in a transaction, cannot be guarded and are refused",
		explains: func(m mismatch) bool {
			return !m.inTx && m.refuses(`^(BEGIN|SAVEPOINT|RELEASE|ROLLBACK TO|VACUUM|CREATE INDEX CONCURRENTLY|DISCARD ALL)`)
		},
		diverges: true,
	},
	{
		reason: "a statement outside a transaction runs in one: a procedure cannot commit, and LOCK and DECLARE pass",
		explains: func(m mismatch) bool {
			return m.bare.err == nil && sqlState(m.wrapped.err) == "2D000" || sqlState(m.bare.err) == "25P01" && m.wrapped.err == nil
		},
		diverges: true,
	},
	{
		reason: "a statement outside a transaction is rolled back if the driver cannot read its result",
		explains: func(m mismatch) bool {
			return !m.inTx && m.driver.Name == "pg" && m.step.kind != execStep && strings.Contains(m.step.sql, "; ") &&
				m.bareErr.err != nil && m.bareErr.value == m.wrappedErr.value
		},
		diverges: true,
	},
	{
		reason: "outside a transaction, Query may return the error that the driver reports with the rows",
		explains: func(m mismatch) bool {
			return !m.inTx && m.step.kind != execStep && m.bareErr.err != nil && m.bareErr.value == m.wrappedErr.value
		},
	},
	{
		reason: "a read-only session is taken for a former primary: it is replaced, or the error also matches ErrReadOnly",
		explains: func(m mismatch) bool {
			return sqlState(m.bareErr.err) == "25006" && (!m.inTx && m.wrapped.err == nil || errors.Is(m.wrappedErr.err, fencedpg.ErrReadOnly))
		},
		diverges: true,
	},
	{
		reason: "Commit of a transaction that has failed or lost its connection says that it was rolled back",
		explains: func(m mismatch) bool {
			return m.step.kind == commitStep && m.wrapped.err != nil && strings.Contains(m.wrapped.err.Error(), "was rolled back") &&
				(m.bare.err != nil || m.driver.Name == "pg")
		},
	},
	{
		reason: "SET TRANSACTION works in a batch, where pgx would have described the next statement first",
		explains: func(m mismatch) bool {
			return m.step.kind == batchStep && sqlState(m.bare.err) == "25001" && m.wrapped.err == nil
		},
		diverges: true,
	},
	{
		reason: "after a lone statement in a batch, pgx has other statements cached: the same error may or may not be a PrepareError",
		explains: func(m mismatch) bool {
			_, bare := errors.AsType[*pgconn.PrepareError](m.bareErr.err)
			_, wrapped := errors.AsType[*pgconn.PrepareError](m.wrappedErr.err)
			return bare != wrapped && m.inTx && sqlState(m.bareErr.err) == sqlState(m.wrappedErr.err)
		},
	},
	{
		reason: "after a column's type has changed, another call may meet a stale cached statement, and pgx once has no ColumnTypes",
		explains: func(m mismatch) bool {
			stale := sqlState(m.bareErr.err) == "0A000" || sqlState(m.wrappedErr.err) == "0A000" || strings.HasPrefix(m.step.sql, "EXECUTE")
			return m.sinceAlter > 0 && stale || m.sinceAlter == 1 && m.driver == Pgx && m.bare.call == "ColumnType"
		},
		diverges: true,
	},
	{
		reason: "the error of a call whose context has ended is wrapped, and also matches the context's cause",
		explains: func(m mismatch) bool {
			ended := m.step.timeout > 0 && !errors.Is(m.bare.err, context.DeadlineExceeded) && errors.Is(m.wrapped.err, context.DeadlineExceeded) ||
				m.step.isCanceled && errors.Is(m.wrapped.err, context.Canceled)
			return ended && m.bare.call == m.wrapped.call && m.bare.err != nil && sqlState(m.bare.err) == sqlState(m.wrapped.err)
		},
	},
	{
		reason: "a statement outside a transaction whose context ends may have been committed: ErrUnknownOutcome",
		explains: func(m mismatch) bool {
			lost := func(s sentinel) bool { return errors.Is(m.bare.err, s.err) && !errors.Is(m.wrapped.err, s.err) }
			return !m.inTx && m.step.timeout > 0 && m.bare.call == m.wrapped.call && m.bare.err != nil &&
				errors.Is(m.wrapped.err, fencedstore.ErrUnknownOutcome) &&
				sqlState(m.bare.err) == sqlState(m.wrapped.err) && !slices.ContainsFunc(sentinels, lost)
		},
	},
}

// refuses reports whether the wrapper refused a statement that matches pattern.
func (m mismatch) refuses(pattern string) bool {
	return errors.Is(m.wrapped.err, fencedstore.ErrInvalidArgument) && regexp.MustCompile(pattern).MatchString(m.step.sql)
}

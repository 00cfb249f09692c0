package wrappertest

import (
	"errors"
	"regexp"
	"slices"

	"github.com/fenced-go/fenced/fencedstore"
)

// mismatch is the first observation of a step in which the two handles differ.
type mismatch struct {
	step          step
	inTx          bool
	bare, wrapped observation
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
			return !m.inTx && m.refuses(`^(BEGIN|VACUUM|CREATE INDEX CONCURRENTLY|DISCARD ALL)`)
		},
		diverges: true,
	},
	{
		reason:   "a procedure that commits would end the guard, and gets the server's 2D000",
		explains: func(m mismatch) bool { return m.bare.err == nil && sqlState(m.wrapped.err) == "2D000" },
		diverges: true,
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

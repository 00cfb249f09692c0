package postgres_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

func TestFullLockTableIsReportedAndRolledBack(t *testing.T) {
	t.Parallel()
	pool := defaultServer(t)
	s := newStore(t, pool, nil)
	first, second := claimSet(t, s, fenceSet("a/", largeSet, 1)), claimSet(t, s, fenceSet("b/", largeSet, 1))
	must(t, s.InTxMany(t.Context(), first, func(tx pgx.Tx) error {
		for name, work := range waysToGuardSets(t, s, pool) {
			err := work(t.Context(), second, name)
			if !errors.Is(err, postgres.ErrLockTableFull) || errors.Is(err, fencedstore.ErrUnknownOutcome) ||
				!strings.Contains(err.Error(), "max_locks_per_transaction") {
				t.Errorf("%s: got %v, want ErrLockTableFull with the setting's name", name, err)
			}
			if value(t, pool, name) != "" {
				t.Errorf("%s: the write was committed", name)
			}
		}
		return put(t.Context(), tx, "first")
	}))
	must(t, s.InTxMany(t.Context(), second, noop))
}

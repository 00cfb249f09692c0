// Package costs_test counts the round trips and commits of jobs on real servers, and compares them
// with docs/costs.md.
package costs_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func readPage(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/costs.md")
	must(t, err)
	return string(page)
}

func wantSentence(t *testing.T, format string, args ...any) {
	t.Helper()
	want := fmt.Sprintf(format, args...)
	if !strings.Contains(strings.Join(strings.Fields(readPage(t)), " "), want) {
		t.Errorf("docs/costs.md does not say %q", want)
	}
}

const tableHeader = "| client | a claim | no transaction: SET NX | no transaction: `Do` " +
	"| transaction: SET NX | transaction: `Do` | transaction: `DoTx` |\n" +
	"|---|--:|--:|--:|--:|--:|--:|\n"

// row measures c's costs, and formats them as a row of the table in docs/costs.md.
func (c *client) row(t *testing.T, name string) string {
	t.Helper()
	cells := []string{
		name,
		c.measureClaim(t).String(),
		c.measure(t, c.bare.statements).String(),
		c.measure(t, c.locked(c.guarded.statements)).String(),
		c.measure(t, c.bare.transaction).String(),
		c.measure(t, c.locked(c.guarded.transaction)).String(),
		c.measure(t, c.doTx(resource)).String(),
	}
	return "| " + strings.Join(cells, " | ") + " |\n"
}

func TestPageHasTheCostsOfEachClient(t *testing.T) {
	t.Parallel()
	pg, my := newPostgres(t), newMySQL(t)
	pooled := testenv.NewPgBouncer(t, pg.address).URL(t, pg.address) + "&binary_parameters=yes"
	want := tableHeader +
		pg.openPool(t, pg.address).row(t, "a `Repo` on a pgx pool") +
		pg.openSQL(t, pg.pgx(t, pg.address)).row(t, "database/sql with pgx's driver") +
		pg.openSQL(t, tracer{pg.pgx(t, pg.address)}).row(t, "the same with a tracer below the wrapper") +
		pg.openSQL(t, pg.pq(t, pg.address)).row(t, "lib/pq") +
		pg.openSQL(t, pg.pq(t, pooled)).row(t, "lib/pq with `binary_parameters`, behind PgBouncer") +
		pg.openSQL(t, pg.pgdriver()).row(t, "bun's pgdriver") +
		my.openMySQL(t, my.mysql(t)).row(t, "MySQL") +
		my.openMySQL(t, my.mysql(t, interpolateParams)).row(t, "MySQL with `interpolateParams`")
	if !strings.Contains(readPage(t), "\n\n"+want+"\n") {
		t.Errorf("docs/costs.md does not have this table:\n%s", want)
	}
}

func TestPageHasTheRoundTripsToRedis(t *testing.T) {
	t.Parallel()
	pg := newPostgres(t)
	c := pg.openPool(t, pg.address)
	for _, run := range []job{c.locked(c.guarded.transaction), c.doTx(resource)} {
		wantSentence(t, "Every job also takes %d round trips to Redis", c.measure(t, run).redisTrips)
	}
}

func TestPageHasTheRareCasesOfPostgres(t *testing.T) {
	t.Parallel()
	pg := newPostgres(t)
	serializable := pg.address + "&default_transaction_isolation=serializable"
	wantSentence(t, "a claim takes %d round trips on a pgx pool, %d with pgx's driver, and %d with lib/pq.",
		pg.openPool(t, serializable).measureClaim(t).trips,
		pg.openSQL(t, pg.pgx(t, serializable)).measureClaim(t).trips,
		pg.openSQL(t, pg.pq(t, serializable)).measureClaim(t).trips)
}

func TestPageHasTheCommitsOfTwoNamesOnLibpq(t *testing.T) {
	t.Parallel()
	pg := newPostgres(t)
	c := pg.openSQL(t, pg.pq(t, pg.address))
	wantSentence(t, "On lib/pq, `DoTx` for two names takes %d commits.", c.measure(t, c.doTx(resource, "account/2")).commits)
}

func TestPageHasTheCostOfDoTxWithASynchronousStandby(t *testing.T) {
	t.Parallel()
	pg := newSynchronousPostgres(t)
	for _, c := range []*client{pg.openPool(t, pg.address), pg.openSQL(t, pg.pgx(t, pg.address))} {
		for _, names := range [][]string{{resource}, {resource, "account/2"}} {
			wantSentence(t, "With a synchronous standby, `DoTx` on pgx takes %v,", c.measure(t, c.doTx(names...)))
		}
	}
}

func TestOnlyPgxSavesACommitIfTheDefaultIsSerializable(t *testing.T) {
	t.Parallel()
	pg := newPostgres(t)
	serializable := pg.address + "&default_transaction_isolation=serializable"
	for name, c := range map[string]struct {
		client *client
		saves  bool
	}{
		"pgx pool":     {pg.openPool(t, serializable), true},
		"pgx's driver": {pg.openSQL(t, pg.pgx(t, serializable)), true},
		"lib/pq":       {pg.openSQL(t, pg.pq(t, serializable)), false},
	} {
		for _, names := range [][]string{{resource}, {resource, "account/2"}} {
			commits := c.client.measure(t, c.client.doTx(names...)).commits
			if saves := commits == 1; saves != c.saves {
				t.Errorf("%s on %v: got %d commits; want a saving: %v", name, names, commits, c.saves)
			}
		}
	}
}

func TestPageHasTheRareCasesOfMySQL(t *testing.T) {
	t.Parallel()
	my := newMySQL(t)
	c := my.openMySQL(t, my.mysql(t))
	set := c.measure(t, func(ctx context.Context) error {
		locks, err := c.locker.AcquireMany(ctx, strings.Fields("a b c d e f g h i j"), nil)
		if err != nil {
			return err
		}
		return locks.Release(ctx)
	})
	wantSentence(t, "a set of 10 names takes %d commits", set.commits)
}

func TestDoTxOnMySQLCostsNoMoreThanDoWithATransaction(t *testing.T) {
	t.Parallel()
	my := newMySQL(t)
	for _, c := range []*client{my.openMySQL(t, my.mysql(t)), my.openMySQL(t, my.mysql(t, interpolateParams))} {
		doTx, do := c.measure(t, c.doTx(resource)), c.measure(t, c.locked(c.guarded.transaction))
		if doTx.trips > do.trips || doTx.commits > do.commits || doTx.redisTrips > do.redisTrips {
			t.Errorf("DoTx takes %v and %d round trips to Redis, want at most Do's %v and %d", doTx, doTx.redisTrips, do, do.redisTrips)
		}
	}
}

func TestPageHasTheCostOfAFenceWithoutALeaseOnMySQL(t *testing.T) {
	t.Parallel()
	my := newMySQL(t)
	c := my.openMySQL(t, my.mysql(t))
	withoutLease := func(ctx context.Context) error {
		return c.locker.Do(ctx, resource, nil, func(_ context.Context, f fencedstore.Fence) error {
			return c.guarded.transaction(fencedstore.NewContext(ctx, f))
		})
	}
	extra := c.measure(t, withoutLease).trips - c.measure(t, c.locked(c.guarded.transaction)).trips
	wantSentence(t, "a fence without a lease costs %d more round trips in each transaction", extra)
}

func TestPageHasTheCostOfASecondStoreOnTheDatabaseOfDoTx(t *testing.T) {
	t.Parallel()
	pg, my := newPostgres(t), newMySQL(t)
	// The Locker of other lists only its own store, and DoTx adds that of c.
	withSecondStore := func(c, other *client) fmt.Stringer {
		c.locker = other.locker
		return c.measure(t, c.doTx(resource))
	}
	wantSentence(t, "`DoTx` takes %v on pgx, and %v on MySQL",
		withSecondStore(pg.openPool(t, pg.address), pg.openSQL(t, pg.pgx(t, pg.address))),
		withSecondStore(my.openMySQL(t, my.mysql(t)), my.openMySQL(t, my.mysql(t))))
}

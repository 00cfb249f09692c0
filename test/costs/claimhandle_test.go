package costs_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// The triggers in this file fail with idleLimitText if a write runs under an idle limit.
const idleLimitText = "has an idle limit"

const refuseIdleLimitInPostgres = `
CREATE FUNCTION refuse_idle_limit() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	IF current_setting('idle_in_transaction_session_timeout') <> '0' THEN
		RAISE '` + idleLimitText + `';
	END IF;
	RETURN NULL;
END $$;
CREATE TRIGGER idle AFTER INSERT OR UPDATE ON fencedstore.fence FOR EACH ROW EXECUTE FUNCTION public.refuse_idle_limit();
CREATE TRIGGER idle AFTER UPDATE ON account FOR EACH ROW EXECUTE FUNCTION public.refuse_idle_limit()`

const refuseIdleLimitInMySQL = ` FOR EACH ROW
IF @@session.wait_timeout <> @@global.wait_timeout THEN
	SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = '` + idleLimitText + `';
END IF`

func TestSeparateHandleAddsNothingToAClaimOnPostgres(t *testing.T) {
	t.Parallel()
	pg := newPostgres(t)
	_, err := openDB(t, pg.pgx(t, pg.address)).ExecContext(t.Context(), refuseIdleLimitInPostgres)
	must(t, err)
	for name, c := range map[string]struct {
		inner driver.Connector
		trips int64 // of one statement with arguments on the bare driver
	}{
		"pgx":    {pg.pgx(t, pg.address), 1},
		"lib/pq": {pg.pq(t, pg.address), 2},
	} {
		t.Run(name, func(t *testing.T) {
			connector, err := postgres.NewConnector(c.inner, &postgres.ConnectorOptions{IdleTimeout: time.Minute})
			must(t, err)
			claimDB := openClaimDB(t, connector)
			pg.wantPlainClaims(t, newPostgresStore(t, claimDB), c.trips, postgresQueries.jobs(claimDB))
		})
	}
}

func TestSeparateHandleAddsNothingToAClaimOnMySQL(t *testing.T) {
	t.Parallel()
	my := newMySQL(t)
	admin := openDB(t, my.mysql(t))
	for _, trigger := range []string{"new_mark AFTER INSERT ON fenced_marks", "known_mark AFTER UPDATE ON fenced_marks", "job AFTER UPDATE ON account"} {
		_, err := admin.ExecContext(t.Context(), "CREATE TRIGGER "+trigger+refuseIdleLimitInMySQL)
		must(t, err)
	}
	connector, err := mysql.NewConnector(my.mysql(t), &mysql.ConnectorOptions{IdleTimeout: time.Minute})
	must(t, err)
	claimDB := openClaimDB(t, connector)
	const readAndWrite = 2
	my.wantPlainClaims(t, newMySQLStore(t, claimDB), readAndWrite, mysqlQueries.jobs(claimDB))
}

// openClaimDB follows "A separate handle for claims" in docs/postgres-operations.md.
func openClaimDB(t *testing.T, wrapper driver.Connector) *sql.DB {
	t.Helper()
	claimDB := openDB(t, wrapper)
	claimDB.SetMaxOpenConns(4)
	claimDB.SetMaxIdleConns(4)
	return claimDB
}

// wantPlainClaims checks the round trips of a claim, also if its context has the fence of an outer
// lock. The site's triggers fail a claim that has an idle limit. guarded runs on the store's handle.
func (s *site) wantPlainClaims(t *testing.T, store fencedstore.Claimer, trips int64, guarded jobs) {
	t.Helper()
	c := s.newClient(t, store)
	if got := c.measureClaim(t).trips; got != trips {
		t.Errorf("a claim: got %d round trips, want %d", got, trips)
	}
	nested := c.locked(func(ctx context.Context) error {
		return c.locker.Do(ctx, "inner", nil, func(context.Context, fencedstore.Fence) error { return nil })
	})
	if got := c.measure(t, nested).trips; got != 2*trips {
		t.Errorf("two nested claims: got %d round trips, want %d", got, 2*trips)
	}
	// A guarded transaction has the limit, which shows that the triggers can see it.
	if err := c.locked(guarded.transaction)(t.Context()); err == nil || !strings.Contains(err.Error(), idleLimitText) {
		t.Errorf("a guarded transaction: got %v, want %q", err, idleLimitText)
	}
}

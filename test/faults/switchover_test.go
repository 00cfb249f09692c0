package faults_test

import (
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
	"github.com/fenced-go/fenced/test/faults"
)

// After a switchover, the old primary stays up, but is read-only. No connection breaks, so the
// workers' pools must move to the new primary by themselves.
func TestFaultsBeforeASwitchover(t *testing.T) {
	t.Parallel()
	const db = "postgres"
	r := newFaultRun(t)
	r.length /= 2 // a short run is enough: other tests cover the same faults
	redis, primary := testenv.NewRedis(t), testenv.NewPrimary(t)
	testdb.Migrate(t, primary.DirectURL(db))
	r.tables(primary, db, postgresTables)
	standby := testenv.NewStandby(t, primary)
	const countWrites = "SELECT count(*) FROM journal"
	var promoted time.Time
	var replicated string
	r.last = &faults.Fault{Name: "switch over", Begin: func() {
		stopWrites(t, primary)
		standby.CatchUp(t)
		replicated = standby.Do(t, db, countWrites)[0][0]
		standby.Promote(t)
		promoted = time.Now()
	}}
	r.setup.Redis = []string{redis.Addr()}
	r.setup.Postgres = firstWritable(t, primary.URL(db), standby.URL(db))
	r.crew(nil)
	r.run()
	// Check only the holders after the switchover. Earlier ones may read stale data from the old
	// primary.
	r.judgeOps(faults.After(promoted, r.history.Ops(), journal(t, standby.Postgres, db)))
	if accepted := primary.Do(t, db, countWrites)[0][0]; accepted != replicated {
		t.Errorf("the former primary has accepted %s writes, and the new one has got %s of them", accepted, replicated)
	}
}

// stopWrites makes new transactions read-only, and waits for the older transactions.
func stopWrites(t *testing.T, p *testenv.Postgres) {
	t.Helper()
	p.Do(t, "", "ALTER SYSTEM SET default_transaction_read_only = on")
	p.Do(t, "", "SELECT pg_reload_conf()")
	testenv.Eventually(t, patience, "the server is read-only", func() bool {
		return p.Do(t, "", "SHOW default_transaction_read_only")[0][0] == "on"
	})
	now := p.Do(t, "", "SELECT now()")[0][0]
	testenv.Eventually(t, patience, "the older transactions end", func() bool {
		return len(p.Do(t, "", "SELECT pid FROM pg_stat_activity WHERE backend_type = 'client backend' AND xact_start < '"+now+"'")) == 0
	})
}

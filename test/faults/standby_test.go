package faults_test

import (
	"net/url"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
	"github.com/fenced-go/fenced/test/faults"
)

// pair is a Postgres primary and its standby. It fails over once, and never back.
type pair struct {
	*testing.T
	primary *testenv.Postgres
	standby *testenv.Standby
	lags    bool // replication is asynchronous
	calls   int  // number of calls to failOver
	down    bool // the current primary is paused or killed
	over    bool
	forgot  time.Time // when the failover killed the old primary
}

// now returns the current primary.
func (p *pair) now() *testenv.Postgres {
	if p.over {
		return p.standby.Postgres
	}
	return p.primary
}

// faults returns the faults for both servers, including a failover. The old primary is never
// restarted after the failover, because that would cause a split brain.
func (p *pair) faults() []faults.Fault {
	const lane = "postgres"
	var target *testenv.Postgres
	begin := func(do func(*testenv.Postgres)) func() {
		return func() {
			target, p.down = p.now(), true
			do(target)
		}
	}
	end := func(do func(*testenv.Postgres)) func() {
		return func() {
			if target == p.now() {
				do(target)
			}
			p.down = false
		}
	}
	return []faults.Fault{
		{
			Name: "pause the primary", Lane: lane, Longest: long,
			Begin: begin(func(s *testenv.Postgres) { s.Pause(p) }), End: end(func(s *testenv.Postgres) { s.Resume(p) }),
		},
		{
			Name: "kill the primary", Lane: lane, Longest: long,
			Begin: begin(func(s *testenv.Postgres) { s.Kill(p) }), End: end(func(s *testenv.Postgres) { s.Start(p) }),
		},
		{Name: "cut the standby off", Lane: lane, Longest: long, Begin: p.standby.Link.Cut, End: p.rejoin},
		{Name: "fail over", Lane: "failover", Begin: p.failOver},
	}
}

// rejoin reconnects the standby. A synchronous standby also catches up before the next fault, so
// that a failover loses no commit that clients have seen.
func (p *pair) rejoin() {
	p.standby.Link.Heal()
	if !p.over && !p.lags && !p.down {
		p.standby.CatchUp(p)
	}
}

// failOver promotes the standby only on its second call, which leaves time for other faults first.
func (p *pair) failOver() {
	p.calls++
	if p.calls == 2 {
		p.takeOver()
	}
}

// takeOver kills the primary and promotes the standby, unless that has already happened.
func (p *pair) takeOver() {
	if p.over {
		return
	}
	if p.lags {
		p.standby.Link.Cut()
		rest(p.Context(), faultTTL/2)
	} else if !p.down {
		// Let the standby catch up first. Otherwise a worker could see a cancelled commit on the
		// primary and report success, just before the failover loses that commit.
		p.standby.Link.Heal()
		p.standby.CatchUp(p)
	}
	p.primary.Kill(p)
	p.forgot = time.Now()
	p.standby.Promote(p)
	p.over = true
	// The new primary has no standby, so its commits must not wait for one.
	p.standby.Do(p, "", "ALTER SYSTEM RESET synchronous_standby_names")
	p.standby.Do(p, "", "SELECT pg_reload_conf()")
}

// onAPair sets up a run on a primary and a standby, which always includes a failover. It also
// returns the name of the database.
func onAPair(t *testing.T, synchronous string) (*faultRun, *pair, string) {
	t.Helper()
	r := newFaultRun(t)
	redis := testenv.NewRedis(t)
	p := &pair{T: t, primary: testenv.NewPrimary(t), lags: synchronous == ""}
	const db = "postgres"
	testdb.Migrate(t, p.primary.DirectURL(db))
	r.tables(p.primary, db, postgresTables)
	p.standby = testenv.NewStandby(t, p.primary)
	p.primary.Do(t, "", "ALTER SYSTEM SET synchronous_standby_names = '"+synchronous+"'")
	p.primary.Do(t, "", "SELECT pg_reload_conf()")
	r.harm(p.faults()...)
	// The random plan may not include a failover, so force one at the end.
	r.last = &faults.Fault{Name: "fail over at last", Begin: p.takeOver}
	r.harm(processFaults(t, "redis", redis)...)
	r.setup.Redis = []string{redis.Addr()}
	r.setup.Postgres = firstWritable(t, p.primary.URL(db), p.standby.URL(db))
	r.crew(nil)
	return r, p, db
}

// firstWritable returns a multi-host URL that connects to whichever of a and b accepts writes.
func firstWritable(t *testing.T, a, b string) string {
	t.Helper()
	first, err := url.Parse(a)
	if err != nil {
		t.Fatal(err)
	}
	second, err := url.Parse(b)
	if err != nil {
		t.Fatal(err)
	}
	q := first.Query() // lib/pq accepts multiple hosts only as query parameters
	q.Set("host", first.Hostname()+","+second.Hostname())
	q.Set("port", first.Port()+","+second.Port())
	first.Host = ""
	q.Set("target_session_attrs", "read-write")
	first.RawQuery = q.Encode()
	return first.String()
}

// With a synchronous standby, a failover must lose no claim and no acknowledged write.
func TestFaultsOnASynchronousStandby(t *testing.T) {
	t.Parallel()
	r, p, db := onAPair(t, "standby")
	r.run()
	if !p.over {
		t.Fatal("there was no failover: the run shows nothing")
	}
	r.judge(journal(t, p.standby.Postgres, db))
}

// An asynchronous standby may lose the last claims and writes (see docs/guarantees.md). All
// guarantees must still hold for locks that are acquired after the failover.
func TestFaultsOnAnAsynchronousStandby(t *testing.T) {
	t.Parallel()
	r, p, db := onAPair(t, "")
	r.length /= 2 // a short run is enough: only operations after the failover are checked
	r.run()
	if !p.over {
		t.Fatal("there was no failover: the run shows nothing")
	}
	r.judgeOps(faults.After(p.forgot, r.history.Ops(), journal(t, p.standby.Postgres, db)))
}

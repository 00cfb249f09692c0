package faults_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
	"github.com/fenced-go/fenced/test/faults"
)

// The synchronous standby is cut off for longer than the workers' deadlines, and is then promoted
// without catching up. A commit with an unknown outcome may be lost, but every acknowledged job and
// claim must survive.
//
// This test is not parallel, because under load its jobs miss their short deadline.
func TestFaultsOnAStalledStandby(t *testing.T) {
	const db = "postgres"
	r := newFaultRun(t)
	crew := r.jobCrew()
	primary := testenv.NewPrimary(t)
	testdb.Migrate(t, primary.DirectURL(db))
	r.tables(primary, db, postgresTables)
	standby := testenv.NewStandby(t, primary)
	primary.Do(t, "", "ALTER SYSTEM SET synchronous_standby_names = 'standby'")
	primary.Do(t, "", "SELECT pg_reload_conf()")
	testenv.Eventually(t, patience, "the standby is synchronous", func() bool {
		return len(primary.Do(t, "", "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'")) > 0
	})
	redis := testenv.NewRedis(t)
	for _, own := range crew {
		own.Redis = []string{redis.Addr()}
		own.Postgres = firstWritable(t, primary.URL(db), standby.URL(db))
		r.start(own.Name, func(s *faultSetup) { *s = own })
	}
	r.awaitJobs(time.Now())
	rest(t.Context(), time.Duration(rand.New(rand.NewPCG(r.seed, 0)).Int64N(int64(jobDeadline))))

	stall := faults.Harm{Name: "stall the standby", Began: time.Now()}
	standby.Link.Cut()
	r.awaitCalls(primary, stall.Began, 2)
	primary.Kill(t)
	stall.Ended = time.Now()
	r.history.Harmed(stall)

	standby.Proxy.Cut() // keep the workers from claiming until the marks are read
	standby.Promote(t)
	marks := readMarks(t, standby.Postgres, db)
	reachable := time.Now()
	standby.Proxy.Heal()
	r.awaitJobs(reachable)
	r.stopWorkers()
	r.Logf("seed %d: %s", r.seed, r.counts())

	r.judgeMarks(marks, reachable)
	r.judge(journal(t, standby.Postgres, db))
}

// jobCrew returns a worker setup for each Postgres client, and sets r.resources to their resources.
func (r *faultRun) jobCrew() []faultSetup {
	const resourcesPerWorker = 4
	crew := []faultSetup{
		{Name: "pool", Client: faults.PgxPool},
		{Name: "cancel", Client: faults.PgxPool, SendsCancelRequests: true},
		{Name: "pgx", Client: faults.SQLOnPgx},
		{Name: "pq", Client: faults.SQLOnPQ},
	}
	r.resources = nil
	for i := range crew {
		s := &crew[i]
		s.Seed = r.seed
		s.RepeatsJobs = true
		for n := range resourcesPerWorker {
			s.Resources = append(s.Resources, fmt.Sprint(s.Name, "/", n))
		}
		r.resources = append(r.resources, s.Resources...)
	}
	return crew
}

// awaitJobs waits until each resource has completed a job that began after the given time.
func (r *faultRun) awaitJobs(since time.Time) {
	r.Helper()
	defer func() {
		for _, resource := range r.history.Idle(since, nil, r.resources) {
			ops := slices.DeleteFunc(r.history.Ops(), func(o *faults.Op) bool { return o.Resource != resource })
			r.Logf("%s had no job in %d calls; the last are %v", resource, len(ops), ops[max(0, len(ops)-3):])
		}
	}()
	testenv.Eventually(r, patience, "each resource has had a job", func() bool {
		return len(r.history.Idle(since, nil, r.resources)) == 0
	})
}

// awaitCalls waits for count new attempts to lock each resource. Failed attempts count too.
func (r *faultRun) awaitCalls(p *testenv.Postgres, since time.Time, count int) {
	r.Helper()
	defer func() {
		if r.Failed() {
			r.logOpenCalls(p)
		}
	}()
	testenv.Eventually(r, patience, "each job was repeated", func() bool {
		calls := make(map[string]int)
		for _, o := range r.history.Ops() {
			if o.Kind == faults.Acquire && o.Result != faults.Never && o.Began.After(since) {
				calls[o.Resource]++
			}
		}
		return !slices.ContainsFunc(r.resources, func(resource string) bool { return calls[resource] < count })
	})
}

func (r *faultRun) logOpenCalls(p *testenv.Postgres) {
	r.Helper()
	for _, o := range r.history.Ops() {
		if o.Result == faults.Never {
			r.Log(o)
		}
	}
	const sessions = `SELECT concat_ws(' ', pid, state, wait_event, now() - state_change, left(query, 100))
		FROM pg_stat_activity WHERE backend_type = 'client backend' ORDER BY state_change`
	for _, row := range p.Do(r, "", sessions) {
		r.Log(row[0])
	}
}

// readMarks returns the newest fence ID of each resource.
func readMarks(t *testing.T, p *testenv.Postgres, db string) map[string]int64 {
	t.Helper()
	marks := make(map[string]int64)
	for _, row := range p.Do(t, db, "SELECT resource, fence_id FROM fencedstore.fence") {
		id, err := strconv.ParseInt(row[1], 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		marks[row[0]] = id
	}
	return marks
}

// judgeMarks checks that a failover lost no claim that was acknowledged before the given time. The
// parameter marks has the new primary's stored fence ID for each resource.
func (r *faultRun) judgeMarks(marks map[string]int64, before time.Time) {
	r.Helper()
	lost := make(map[string]*faults.Op)
	for _, o := range r.history.Ops() {
		acknowledged := o.Kind == faults.Acquire && o.Result == faults.Done && o.Ended.Before(before)
		if acknowledged && o.Fence > marks[o.Resource] {
			lost[o.Resource] = o
		}
	}
	for resource, o := range lost {
		r.Errorf("lost claim: the promoted standby accepts the older holder %d, after\n%s", marks[resource], o)
	}
}

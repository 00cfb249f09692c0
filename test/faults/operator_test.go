package faults_test

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/fenced-go/fenced/test/faults"
)

// commandWithin is the timeout for a fenced command that runs during the faults.
const commandWithin = 5 * time.Second

// operator runs the runbook's commands on the servers of a run.
type operator struct {
	setup   faultSetup
	fenced  command
	running sync.WaitGroup
}

// action is a step from docs/runbook.md, such as "fenced release", applied to one resource.
type action struct {
	name string
	do   func(ctx context.Context, resource string) error
}

// addOperator adds the runbook's commands to the run's faults. The commands use the server
// addresses in setup.
func (r *faultRun) addOperator(setup faultSetup) {
	r.Helper()
	r.operator = &operator{setup: setup, fenced: newCommand(r.T, setup.commandFlags()...)}
	r.Cleanup(r.operator.running.Wait)
	random := rand.New(rand.NewPCG(r.seed, 0))
	for _, a := range r.operator.actions() {
		r.harm(faults.Fault{
			Name: a.name, Lane: "operator", Longest: long,
			Begin: func() { r.startAction(a, pick(random, r.names())) },
		})
	}
}

// startAction runs the action in the background, because it may need a server that a fault has
// paused. Errors are expected during faults, and are ignored.
func (r *faultRun) startAction(a action, resource string) {
	r.operator.running.Go(func() {
		ctx, cancel := context.WithTimeout(r.Context(), commandWithin)
		defer cancel()
		if a.do(ctx, resource) == nil {
			r.Logf("%s succeeded during the faults", a.name)
		}
	})
}

// wantLifeAfterEachAction runs each operator command on the leader's lock, and checks that writes
// resume. Call it after the faults, because a fault could replace a stuck leader and hide the bug.
func (r *faultRun) wantLifeAfterEachAction() {
	r.Helper()
	start := time.Now()
	for _, a := range r.operator.actions() {
		if r.Failed() {
			return
		}
		began := time.Now()
		repeatUntilDone(r.T, func(ctx context.Context) error { return a.do(ctx, leaderResource) })
		ended := time.Now()
		r.history.Harmed(faults.Harm{Name: a.name, Began: began, Ended: ended})
		r.wantWrites(ended, a.name, nil)
	}
	if !r.Failed() {
		r.wantLife(time.Now(), "the last command")
	}
	r.Logf("the operator's actions and the recovery took %v", time.Since(start).Round(time.Millisecond))
}

func (o *operator) actions() []action {
	release := action{"fenced release", o.fenced.release}
	// The other commands need a SQL database.
	if o.setup.Postgres == "" && o.setup.MySQL == "" {
		return []action{release}
	}
	return []action{release, {"fenced evict", o.evict}, {"fenced forget", o.forget}, {"fenced raise", o.raise}}
}

func (o *operator) evict(ctx context.Context, resource string) error {
	_, err := o.fenced.run(ctx, "evict", resource, "--yes")
	return err
}

func (o *operator) raise(ctx context.Context, _ string) error {
	_, err := o.fenced.run(ctx, "raise", "--yes")
	return err
}

// forget backdates the mark of resource by 31 days, and deletes it with "fenced forget".
func (o *operator) forget(ctx context.Context, resource string) error {
	if err := o.backdateMark(ctx, resource); err != nil {
		return err
	}
	// After "fenced raise", the fence IDs are ahead of the clock. "fenced forget" accepts such IDs
	// only with --one-counter.
	out, err := o.fenced.run(ctx, "forget", "--older-than", "30d", "--one-counter", "--yes")
	if strings.Contains(out, "Marks deleted: 0") {
		return fmt.Errorf("the mark of %s was in use", resource)
	}
	return err
}

func (o *operator) backdateMark(ctx context.Context, resource string) error {
	driver, address := "pgx", o.setup.Postgres
	update := "UPDATE fencedstore.fence SET claimed_at = now() - interval '31 days' WHERE resource = $1"
	if o.setup.MySQL != "" {
		driver, address = "mysql", o.setup.MySQL
		update = "UPDATE fenced_marks SET claimed_at = UTC_TIMESTAMP() - INTERVAL 31 DAY WHERE resource = ?"
	}
	db, err := sql.Open(driver, address)
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	_, err = db.ExecContext(ctx, update, resource)
	return err
}

// commandFlags returns the flags that point the fenced command at the worker's servers.
func (s faultSetup) commandFlags() []string {
	flags := []string{"--ttl", leaderTTL.String()}
	if s.Quorum {
		flags = append(flags, "--quorum", "--redis", strings.Join(s.Redis, ","))
	} else {
		query := url.Values{"addr": s.Redis[1:]}
		if s.Master != "" {
			query.Set("master_name", s.Master)
		}
		address := url.URL{Scheme: "redis", Host: s.Redis[0], RawQuery: query.Encode()}
		flags = append(flags, "--redis", address.String())
	}
	if s.Postgres != "" {
		flags = append(flags, "--postgres", s.Postgres)
	}
	if s.MySQL != "" {
		flags = append(flags, "--mysql", s.MySQL)
	}
	return flags
}

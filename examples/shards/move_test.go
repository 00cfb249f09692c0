package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// stop holds a call back before one of its requests to Postgres. As in a paused process, the call's
// other goroutines stop too, at their next step.
type stop struct {
	step    int64
	reached bool
	resumed chan struct{}
	ended   chan struct{}
	cancel  context.CancelFunc
	err     error
}

// forEachStep runs test with a stop before the first request, then the second, and so on.
// The last run is that in which the call ends before its stop.
func forEachStep(t *testing.T, test func(*testing.T, *stop)) {
	t.Helper()
	for step := int64(1); step < 100; step++ {
		s := &stop{step: step, resumed: make(chan struct{}), ended: make(chan struct{})}
		if !t.Run(fmt.Sprint("step ", step), func(t *testing.T) { test(t, s) }) {
			t.FailNow()
		}
		if !s.reached {
			return
		}
	}
	t.Fatal("the call does not end")
}

// start returns when call has reached the stop, or has succeeded.
func (s *stop) start(t *testing.T, call func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	s.cancel = cancel
	var steps atomic.Int64
	reached := make(chan struct{})
	wait := func() {
		step := steps.Add(1)
		if step < s.step {
			return
		}
		if step == s.step {
			close(reached)
		}
		select {
		case <-s.resumed:
		case <-ctx.Done():
		}
	}
	go func() {
		defer close(s.ended)
		s.err = call(beforeEachStep(ctx, wait))
	}()
	select {
	case <-reached:
		s.reached = true
	case <-s.ended:
		check(t, s.err)
	}
}

// resume lets the call go on, and returns its error, which may only be about its expired lock.
func (s *stop) resume(t *testing.T) error {
	t.Helper()
	close(s.resumed)
	<-s.ended
	if s.err != nil && !isOvertaken(s.err) {
		t.Fatalf("the resumed call returned %v, want nil, ErrStale or ErrLost", s.err)
	}
	return s.err
}

// kill ends the call without a further write.
func (s *stop) kill() {
	s.cancel()
	<-s.ended
}

func isOvertaken(err error) bool {
	return errors.Is(err, fencedstore.ErrStale) || errors.Is(err, fencedlock.ErrLost)
}

// rival is what others do to a tenant while a call is stopped: "deposit", "bill", "purge B", or a
// move to the named shard.
type rival []string

// run returns the books of a new tenant after these actions, without the shard.
func (r rival) run(t *testing.T, f *fleet, tenant string) books {
	t.Helper()
	ctx := t.Context()
	check(t, f.expire(ctx, tenant))
	want := books{balance: 100}
	for i, action := range r {
		switch action {
		case "deposit":
			check(t, f.healthy.deposit(ctx, tenant, fmt.Sprint("rival ", i), 1))
			want.balance++
		case "bill":
			check(t, f.healthy.bill(ctx, tenant))
			want.invoices++
		case "purge B":
			if err := f.healthy.purge(ctx, tenant, "B"); !errors.Is(err, errLiveData) {
				check(t, err)
			}
		default:
			check(t, f.healthy.move(ctx, tenant, action))
		}
	}
	return want
}

func (f *fleet) testStoppedMover(t *testing.T) {
	mover := f.newReplica(t)
	rivals := []rival{
		{"deposit"},
		{"bill"},
		{"purge B"},
		{"B", "deposit"},
		{"C", "deposit"},
		{"C", "deposit", "B", "deposit"},
		{"B", "deposit", "A", "deposit"},
	}
	for i, others := range rivals {
		for _, fate := range []string{"resumes", "dies"} {
			t.Run(fmt.Sprint(fate, " after ", others), func(t *testing.T) {
				if i > 0 {
					testenv.SkipIfShort(t)
				}
				if i > 0 && fate == "dies" { // a mover that resumes can do more harm to its rivals
					testenv.SkipUnlessFull(t)
				}
				forEachStep(t, func(t *testing.T, stop *stop) {
					t.Helper()
					tenant := f.newTenant(t, "A")
					stop.start(t, func(ctx context.Context) error { return mover.move(ctx, tenant, "B") })
					want := others.run(t, f, tenant)
					if fate == "dies" {
						stop.kill()
					} else {
						_ = stop.resume(t)
					}

					// The directory is right, and jobs work without another move.
					home, err := f.healthy.lookUp(t.Context(), tenant)
					check(t, err)
					want.shard = home.shard.name
					f.wantBooks(t, tenant, want)

					check(t, f.healthy.move(t.Context(), tenant, "B"))
					want.shard = "B"
					f.wantBooks(t, tenant, want)
				})
			})
		}
	}
}

func (f *fleet) testPausedJob(t *testing.T) {
	worker := f.newReplica(t)
	// After the abandoned move, A has a copy of the tenant that a job must not take for the live one.
	abandonMoveBack := func(t *testing.T, tenant string) {
		t.Helper()
		a := f.healthy.shards["A"]
		check(t, f.healthy.lockTenant(t.Context(), tenant, a, func(ctx context.Context, home location, version int64) error {
			return copyTenant(ctx, home, a, version)
		}))
	}
	for _, c := range []struct {
		others  rival
		abandon bool
		shard   string
	}{
		{others: rival{"B", "deposit"}, shard: "B"},
		{others: rival{"B", "deposit"}, abandon: true, shard: "B"},
		{others: rival{"B", "C", "deposit", "A"}, shard: "A"},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			forEachStep(t, func(t *testing.T, stop *stop) {
				t.Helper()
				tenant := f.newTenant(t, "A")
				// A job that waits for its lock during the moves has this location.
				outdated, err := worker.lookUp(t.Context(), tenant)
				check(t, err)
				deposit := func(ctx context.Context) error { return worker.deposit(ctx, tenant, "paused", 10) }
				stop.start(t, deposit)
				want := c.others.run(t, f, tenant)
				if c.abandon {
					abandonMoveBack(t, tenant)
				}
				wantError(t, worker.confirm(t.Context(), outdated), errMoved)
				if err := stop.resume(t); err != nil {
					check(t, deposit(t.Context()))
				}
				want.balance += 10
				want.shard = c.shard
				f.wantBooks(t, tenant, want)
			})
		})
	}
}

func (f *fleet) testPausedPurge(t *testing.T) {
	purger := f.newReplica(t)
	forEachStep(t, func(t *testing.T, stop *stop) {
		t.Helper()
		tenant := f.newTenant(t, "A")
		check(t, f.healthy.move(t.Context(), tenant, "B"))
		stop.start(t, func(ctx context.Context) error {
			if err := purger.purge(ctx, tenant, "A"); !errors.Is(err, errLiveData) {
				return err
			}
			return nil
		})
		want := rival{"bill", "A"}.run(t, f, tenant)
		_ = stop.resume(t)
		want.shard = "A"
		f.wantBooks(t, tenant, want)
	})
}

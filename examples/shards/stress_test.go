package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

type depositFunc func(s *service, ctx context.Context, tenant, key string, amount int64) error

// depositWithoutConfirm is the control. It has the lock and a valid fence, but trusts its lookup.
func (s *service) depositWithoutConfirm(ctx context.Context, tenant, key string, amount int64) error {
	home, err := s.lookUp(ctx, tenant)
	if err != nil {
		return err
	}
	opts := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{home.shard.store}}
	return s.locker.Do(ctx, "account/"+tenant, opts, func(ctx context.Context, _ fencedstore.Fence) error {
		return pay(ctx, home.shard.db, tenant, key, amount)
	})
}

func TestMovesUnderLoad(t *testing.T) {
	testenv.SkipIfShort(t)
	f := newFleet(t)
	t.Run("the recipe loses nothing", func(t *testing.T) {
		if lost := f.moveUnderLoad(t, (*service).deposit); lost != 0 {
			t.Errorf("%d acknowledged deposits are lost", lost)
		}
	})
	t.Run("the lock alone loses writes", func(t *testing.T) {
		if f.moveUnderLoad(t, (*service).depositWithoutConfirm) == 0 {
			t.Error("the control has lost nothing")
		}
	})
}

// load is four workers and two movers on one tenant. Each is paused past its lease at random steps.
type load struct {
	*fleet
	tenant string
	done   atomic.Bool

	moves           atomic.Int64
	overtakenJobs   atomic.Int64
	overtakenMovers atomic.Int64

	mu           sync.Mutex
	acknowledged []string // keys of deposits
}

// moveUnderLoad returns how many acknowledged deposits the tenant lacks at the end.
func (f *fleet) moveUnderLoad(t *testing.T, deposit depositFunc) int {
	t.Helper()
	l := &load{fleet: f, tenant: f.newTenant(t, "A")}
	var wg sync.WaitGroup
	finish := func() {
		l.done.Store(true)
		wg.Wait()
	}
	defer finish()
	for seed := range uint64(6) {
		r := f.newReplica(t)
		if seed < 4 {
			wg.Go(func() { l.work(t, r, seed, deposit) })
		} else {
			wg.Go(func() { l.keepMoving(t, r, seed) })
		}
	}
	soak := testenv.Soak(t, 0)
	began := time.Now()
	testenv.Eventually(t, soak+3*time.Minute, "enough moves and pauses", func() bool {
		overtaken := min(l.overtakenJobs.Load(), l.overtakenMovers.Load())
		enough := l.moves.Load() >= 30 && overtaken >= 5 && time.Since(began) >= soak
		return enough || t.Failed()
	})
	finish()

	got := f.books(t, l.tenant)
	if got.balance != got.paid {
		t.Errorf("the balance is %d, but the payments add up to %d", got.balance, got.paid)
	}
	var kept int
	err := f.healthy.pools[got.shard].QueryRow(t.Context(),
		"SELECT count(*) FROM payment WHERE tenant = $1 AND key = ANY($2)", l.tenant, l.acknowledged).Scan(&kept)
	check(t, err)
	lost := len(l.acknowledged) - kept
	t.Logf("%d of %d deposits lost in %d moves; %d jobs and %d movers overtaken",
		lost, len(l.acknowledged), l.moves.Load(), l.overtakenJobs.Load(), l.overtakenMovers.Load())
	return lost
}

// withPauses returns a context that pauses at one step in thirty, while another replica takes over.
func (l *load) withPauses(t *testing.T, seed uint64) context.Context {
	t.Helper()
	var mu sync.Mutex // a mover claims on two shards at once
	random := rand.New(rand.NewPCG(seed, 0))
	return beforeEachStep(t.Context(), func() {
		mu.Lock()
		defer mu.Unlock()
		if random.IntN(30) != 0 {
			return
		}
		if err := l.expire(t.Context(), l.tenant); err != nil {
			t.Error(err)
		}
		<-time.After(time.Duration(random.IntN(100)) * time.Millisecond) // the fault itself
	})
}

func (l *load) work(t *testing.T, r *replica, seed uint64, deposit depositFunc) {
	t.Helper()
	ctx := l.withPauses(t, seed)
	for i := 0; !l.done.Load(); i++ {
		key := fmt.Sprint(seed, "/", i)
		switch err := deposit(r.service, ctx, l.tenant, key, 1); {
		case err == nil:
			l.mu.Lock()
			l.acknowledged = append(l.acknowledged, key)
			l.mu.Unlock()
		case isOvertaken(err):
			l.overtakenJobs.Add(1)
		default:
			t.Errorf("deposit: %v", err)
			return
		}
	}
}

func (l *load) keepMoving(t *testing.T, r *replica, seed uint64) {
	t.Helper()
	ctx := l.withPauses(t, seed)
	random := rand.New(rand.NewPCG(seed, 1))
	for !l.done.Load() {
		home, err := r.lookUp(ctx, l.tenant)
		if err != nil {
			t.Errorf("lookup: %v", err)
			return
		}
		target := shardNames[random.IntN(len(shardNames))]
		if target == home.shard.name {
			continue
		}
		switch err := r.move(ctx, l.tenant, target); {
		case err == nil:
			l.moves.Add(1)
		case isOvertaken(err):
			l.overtakenMovers.Add(1)
		default:
			t.Errorf("move: %v", err)
			return
		}
		l.awaitJobs(ctx)
	}
}

// awaitJobs waits for more deposits than can have been under way. So the moves reach their number
// only if jobs resume after each move.
func (l *load) awaitJobs(ctx context.Context) {
	goal := l.deposits() + 5
	for l.deposits() < goal && !l.done.Load() {
		testenv.Backoff(ctx)
	}
}

func (l *load) deposits() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.acknowledged)
}

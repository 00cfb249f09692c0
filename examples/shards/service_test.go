package main

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// lockEverywhere takes a lock as a Locker would that has all shards in Options.Stores.
func (r *replica) lockEverywhere(ctx context.Context, name string) error {
	var opts fencedlock.AcquireOptions
	for _, each := range r.shards {
		opts.Stores = append(opts.Stores, each.store)
	}
	return r.locker.Do(ctx, name, &opts, func(context.Context, fencedstore.Fence) error { return nil })
}

func (f *fleet) testIsolation(t *testing.T) {
	tenant := f.newTenant(t, "A")
	check(t, f.healthy.move(t.Context(), tenant, "B"))
	r := f.newReplica(t)
	for i := range 20 {
		check(t, r.deposit(t.Context(), tenant, fmt.Sprint(i), 1))
	}
	for name, dials := range r.dials {
		if connected := dials.Load() > 0; connected != (name == "B") {
			t.Errorf("jobs on B opened %d connections to %s", dials.Load(), name)
		}
	}
	check(t, r.lockEverywhere(t.Context(), "account/"+tenant))
	for name, dials := range r.dials {
		if dials.Load() == 0 {
			t.Errorf("a lock with all stores opened no connection to %s", name)
		}
	}
}

func (f *fleet) testOutage(t *testing.T) {
	ctx := t.Context()
	onA := f.newTenant(t, "A")
	onC := f.newTenant(t, "C")
	f.servers["C"].Kill(t)

	r := f.newReplica(t)
	check(t, r.deposit(ctx, onA, "during", 1))
	wantError(t, r.deposit(ctx, onC, "during", 1), syscall.ECONNREFUSED)
	wantError(t, r.lockEverywhere(ctx, "account/"+onA), syscall.ECONNREFUSED)
	wantError(t, r.move(ctx, onA, "C"), syscall.ECONNREFUSED)
	f.wantBooks(t, onA, books{shard: "A", balance: 101})
	check(t, r.move(ctx, onA, "B"))

	f.servers["C"].Start(t)
	f.healthy = r // has no connection from before the crash
	check(t, r.transfer(ctx, onA, onC, "after", 1))
	f.wantBooks(t, onA, books{shard: "B", balance: 100})
	f.wantBooks(t, onC, books{shard: "C", balance: 101})
}

func (f *fleet) testTransfer(t *testing.T) {
	r := f.newReplica(t)
	halfDone := 0
	forEachStep(t, func(t *testing.T, stop *stop) {
		t.Helper()
		payer := f.newTenant(t, "A")
		payee := f.newTenant(t, "B")
		transfer := func(ctx context.Context) error { return r.transfer(ctx, payer, payee, "rent", 30) }
		stop.start(t, transfer)
		check(t, errors.Join(f.expire(t.Context(), payer), f.expire(t.Context(), payee)))
		check(t, f.healthy.move(t.Context(), payee, "A"))
		err := stop.resume(t)
		if total := f.books(t, payer).balance + f.books(t, payee).balance; total != 200 {
			wantError(t, err, fencedstore.ErrStale)
			halfDone++
		}
		check(t, transfer(t.Context()))
		f.wantBooks(t, payer, books{shard: "A", balance: 70})
		f.wantBooks(t, payee, books{shard: "A", balance: 130})
	})
	if halfDone == 0 {
		t.Error("no transfer was stopped between its commits")
	}
}

func (f *fleet) testMistakes(t *testing.T) {
	ctx := t.Context()
	tenant := f.newTenant(t, "A")
	r := f.newReplica(t)
	alias, err := newShard("alias", r.pools["A"])
	check(t, err)
	r.shards["alias"] = alias

	for _, c := range []struct {
		args []string
		want error
	}{
		{nil, errUsage},
		{[]string{"move", tenant}, errUsage},
		{[]string{"deposit", tenant, "key", "-1"}, errUsage},
		{[]string{"deposit", tenant, "opening", "1"}, errKeyReused},
		{[]string{"show", "nobody"}, errUnknownTenant},
		{[]string{"transfer", tenant, "nobody", "key", "1"}, errUnknownTenant},
		{[]string{"transfer", tenant, tenant, "key", "1"}, errSameTenant},
		{[]string{"add", tenant, "A"}, nil},
		{[]string{"add", tenant, "B"}, errTenantExists},
		{[]string{"move", tenant, "A"}, nil},
		{[]string{"move", tenant, "D"}, errUnknownShard},
		{[]string{"move", tenant, "alias"}, errLiveData},
		{[]string{"purge", tenant, "A"}, errLiveData},
		{[]string{"purge", tenant, "alias"}, errLiveData},
	} {
		if err := r.dispatch(ctx, c.args); !errors.Is(err, c.want) {
			t.Errorf("%q: got %v, want %v", c.args, err, c.want)
		}
	}

	err = r.do(ctx, tenant, "account/"+tenant, func(ctx context.Context, _ *shard) error {
		return pay(ctx, r.shards["B"].db, tenant, "on another shard", 1)
	})
	wantError(t, err, fencedstore.ErrNotClaimed)

	err = pay(ctx, r.shards["A"].db, tenant, "without a lock", 1)
	if refusal, ok := errors.AsType[*pgconn.PgError](err); !ok || refusal.Code != "ZF004" {
		t.Errorf("a write without a lock: got %v, want SQLSTATE ZF004", err)
	}

	check(t, r.move(ctx, tenant, "B"))
	r.shards["B"] = alias
	wantError(t, r.deposit(ctx, tenant, "with the old shard's URL", 1), errMissing)
	f.wantBooks(t, tenant, books{shard: "B", balance: 100})
}

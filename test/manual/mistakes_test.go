package manual_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

func TestClaimThroughARepoAsksForThePool(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	ctx := t.Context()
	newStore := func(db fencedpg.DB, opts *fencedpg.Options) *fencedpg.Store {
		store, err := fencedpg.New(db, opts)
		must(t, err)
		return store
	}
	wantAdvice := func(name string, err, want error) {
		t.Helper()
		if !errors.Is(err, want) || !strings.Contains(err.Error(), "pass the pool") || strings.Contains(err.Error(), "Stores") {
			t.Errorf("%s: got %v, want %v with the advice to pass the pool", name, err, want)
		}
	}
	strict := newStore(b.pool, nil).RepoWith(nil)
	lenient := newStore(b.pool, nil).RepoWith(&fencedpg.RepoOptions{AllowUnfenced: true})
	for name, store := range map[string]*fencedpg.Store{
		"strict":        newStore(strict, nil),
		"AllowUnfenced": newStore(lenient, nil),
		"embedded":      newStore(struct{ *fencedpg.Repo }{lenient}, nil),
		"ClaimDB":       newStore(b.pool, &fencedpg.Options{ClaimDB: lenient}),
	} {
		opts := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{store}}
		_, err := b.locker.Acquire(ctx, name, opts)
		wantAdvice(name, err, fencedstore.ErrNotClaimed)
		err = fencedlock.DoTx(ctx, b.locker, store, []string{name, "second"}, opts, func(context.Context, pgx.Tx) error { return nil })
		wantAdvice(name+" in DoTx", err, fencedstore.ErrNotClaimed)
	}

	f := fencedstore.Fence{Resource: "by hand", ID: 1, Holder: fencedstore.NewHolder()}
	wantAdvice("by hand", newStore(strict, nil).Claim(ctx, f), fencedstore.ErrNoFence)
	// Claim works through a Repo with AllowUnfenced. So fencedpg.New must keep accepting a Repo as
	// its pool.
	must(t, newStore(lenient, nil).Claim(ctx, f))
}

// cancelingDB cancels the context during a claim. The cause is ErrNoFence, as if another goroutine
// of an errgroup had failed with that error.
type cancelingDB struct {
	fencedpg.DB

	cancel context.CancelCauseFunc
}

func (db cancelingDB) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	db.cancel(fencedstore.ErrNoFence)
	return db.DB.SendBatch(ctx, b)
}

func TestCanceledClaimDoesNotBlameARepo(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	store, err := fencedpg.New(cancelingDB{newBank(t).pool, cancel}, nil)
	must(t, err)
	err = store.Claim(ctx, fencedstore.Fence{Resource: "r", ID: 1, Holder: fencedstore.NewHolder()})
	if !errors.Is(err, context.Canceled) || strings.Contains(err.Error(), "pass the pool") {
		t.Errorf("got %v, want context.Canceled without advice", err)
	}
}

package service

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

var night = time.Date(1999, time.December, 31, 0, 0, 0, 0, time.UTC)

// fixture is a job on three accounts that needs no server. It is also the job's Ledger, for one
// goroutine and one night.
type fixture struct {
	*Job
	redis *locktest.Server
	store *memstore.Store

	invoices  map[int64]int    // by account
	outbox    map[string]Email // by key
	sent      []string         // keys, with repeats
	afterRead func(id int64)
	afterSend func(e Email) error
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	f := &fixture{
		redis: locktest.Start(t), store: memstore.New(), invoices: map[int64]int{}, outbox: map[string]Email{},
		afterRead: func(int64) {}, afterSend: func(Email) error { return nil },
	}
	locker := f.redis.Locker(t, &fencedlock.Options{Stores: []fencedstore.Claimer{f.store}})
	f.Job = &Job{Locker: locker, Ledger: f, Mailer: func(_ context.Context, e Email) error {
		f.sent = append(f.sent, e.Key)
		return f.afterSend(e)
	}}
	return f
}

// guarded runs fn unless ctx has ended or its fence is stale, as the wrapper does for Postgres.
func (f *fixture) guarded(ctx context.Context, fn func()) error {
	fence, err := fencedstore.FromContext(ctx)
	if err != nil {
		return err
	}
	return f.store.InTx(ctx, fence, func(*memstore.Tx) error { fn(); return nil })
}

func (f *fixture) Unbilled(ctx context.Context, night time.Time) (due []Due, err error) {
	err = f.guarded(ctx, func() {
		due = slices.DeleteFunc([]Due{{1, night}, {2, night}, {3, night}}, func(d Due) bool { return f.invoices[d.AccountID] > 0 })
	})
	return due, err
}

func (f *fixture) Account(ctx context.Context, id int64) (Account, error) {
	defer f.afterRead(id)
	return Account{ID: id}, f.guarded(ctx, func() {})
}

func (f *fixture) Bill(ctx context.Context, inv Invoice, e Email) error {
	return f.guarded(ctx, func() { f.invoices[inv.AccountID]++; f.outbox[e.Key] = e })
}

func (f *fixture) Unsent(ctx context.Context) (emails []Email, err error) {
	err = f.guarded(ctx, func() {
		for _, key := range slices.Sorted(maps.Keys(f.outbox)) {
			emails = append(emails, f.outbox[key])
		}
	})
	return emails, err
}

func (f *fixture) MarkSent(ctx context.Context, key, _ string) error {
	return f.guarded(ctx, func() { delete(f.outbox, key) })
}

// run runs the job, and checks its error and that it released its locks.
func (f *fixture) run(ctx context.Context, t *testing.T, want error) {
	t.Helper()
	if err := f.Run(ctx, night); !errors.Is(err, want) {
		t.Errorf("got %v, want %v", err, want)
	}
	if f.redis.Held(Resource) || f.redis.Held(outboxResource) {
		t.Error("a lock is still held")
	}
}

// overtake lets a lock expire, and a successor do the rest of the night.
func (f *fixture) overtake(t *testing.T, resource string) {
	t.Helper()
	f.afterRead, f.afterSend = func(int64) {}, func(Email) error { return nil }
	f.redis.Expire(resource)
	f.run(t.Context(), t, nil)
}

// wantDone checks for one invoice each, an empty outbox, and the accounts whose emails were sent.
func (f *fixture) wantDone(t *testing.T, accounts ...string) {
	t.Helper()
	var got []string
	for _, key := range f.sent {
		got = append(got, strings.Split(key, "/")[2])
	}
	if keys := slices.Compact(slices.Sorted(slices.Values(f.sent))); len(keys) != 3 {
		t.Errorf("got the keys %v, want one for each invoice", keys)
	}
	if !maps.Equal(f.invoices, map[int64]int{1: 1, 2: 1, 3: 1}) || len(f.outbox) > 0 || !slices.Equal(got, accounts) {
		t.Errorf("got invoices %v, outbox %v, sent %v; want one each, none, %v", f.invoices, f.outbox, got, accounts)
	}
}

func TestSecondRunFindsNothingLeft(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.run(t.Context(), t, nil)
	f.run(t.Context(), t, nil)
	f.wantDone(t, "1", "2", "3")
}

func TestShutdownFinishesTheAccountAtHand(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	f.afterRead = func(id int64) {
		if id == 2 {
			cancel()
		}
	}
	f.run(ctx, t, context.Canceled)
	if len(f.invoices) != 2 {
		t.Errorf("got invoices %v, want accounts 1 and 2", f.invoices)
	}
	f.run(t.Context(), t, nil)
	f.wantDone(t, "1", "2", "3")
}

func TestStaleWorkerWritesNoInvoiceAndNoEmail(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.afterRead = func(int64) { f.overtake(t, Resource) }
	f.run(t.Context(), t, fencedstore.ErrStale)
	f.wantDone(t, "1", "2", "3")
}

func TestSuccessorRepeatsAnUnmarkedEmailWithTheSameKey(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.afterSend = func(Email) error { f.overtake(t, outboxResource); return nil }
	f.run(t.Context(), t, fencedlock.ErrLost)
	f.wantDone(t, "1", "1", "2", "3")
}

func TestFailedEmailIsSentByTheNextRun(t *testing.T) {
	t.Parallel()
	f, outage := newFixture(t), errors.New("outage")
	f.afterSend = func(Email) error { return outage }
	f.run(t.Context(), t, outage)
	f.afterSend = func(Email) error { return nil }
	f.run(t.Context(), t, nil)
	f.wantDone(t, "1", "1", "2", "3")
}

func TestShutdownSendsNoFurtherEmail(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	f.afterSend = func(Email) error { cancel(); return ErrRejected }
	f.run(ctx, t, context.Canceled)
	if len(f.sent) != 1 {
		t.Errorf("sent %v, want one email", f.sent)
	}
}

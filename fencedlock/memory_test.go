package fencedlock

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// In these tests, the caller reuses the memory of its arguments once a call has returned.

func wantHeldBy(t *testing.T, l *Locker, resource, label string) {
	t.Helper()
	status, err := l.Inspect(t.Context(), resource)
	if err != nil || !status.Held || status.Label != label {
		t.Errorf("got %v, %v; want that %s holds %q", status, err, label, resource)
	}
}

func TestLockKeepsItsNameLabelAndStores(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"account/7", "100%{escaped}"} {
		synctest.Test(t, func(t *testing.T) {
			var memory testenv.Buffer
			l := testLocker(t, backendtest.NewMemory(), newSkewed(), nil)
			store := memstore.New()
			opts := &AcquireOptions{Label: memory.Lend("request-1"), Stores: []fencedstore.Claimer{store}}
			k, err := l.Acquire(t.Context(), memory.Lend(name), opts)
			if err != nil {
				t.Fatal(err)
			}
			memory.Overwrite()
			opts.Stores[0] = memstore.New()
			pass(2 * DefaultTTL)

			if got := k.Fence().Resource; got != name {
				t.Errorf("the lock has the name %q, want %q", got, name)
			}
			ctx, cancel := k.Context(t.Context())
			defer cancel()
			if got := fencedstore.LeaseOf(ctx, k.Fence()).Stores(); !slices.Equal(got, []fencedstore.Claimer{store}) {
				t.Error("the lock lists another store, want the one at which it has claimed")
			}
			wantHeldBy(t, l, name, "request-1")
		})
	}
}

func TestLockerKeepsItsPrefixAndLabel(t *testing.T) {
	t.Parallel()
	var memory testenv.Buffer
	m := backendtest.NewMemory()
	l := testLocker(t, m, newSkewed(), &Options{Prefix: memory.Lend("tenant:"), Label: memory.Lend("web-1")})
	memory.Overwrite()
	mustAcquire(t, l, "r")
	wantHeldBy(t, testLocker(t, m, newSkewed(), &Options{Prefix: "tenant:"}), "r", "web-1")
}

// Three AcquireAny calls wait for the same names. The first gives up, and overwrites the memory of
// its name strings. That must not affect the other two calls.
func TestSlotQueueKeepsTheNamesOfAWaiterThatLeft(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := testLocker(t, backendtest.NewMemory(), newSkewed(), nil)
		holder := mustAcquire(t, l, "a")
		mustAcquire(t, l, "b")
		slots := make(chan string, 3)
		for _, timeout := range []time.Duration{time.Second, time.Minute, time.Minute} {
			go func() {
				var memory testenv.Buffer
				defer memory.Overwrite()
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				if k, err := l.AcquireAny(ctx, []string{memory.Lend("a"), memory.Lend("b")}, nil); err == nil {
					slots <- k.Fence().Resource
				}
			}()
			synctest.Wait()
		}
		pass(2 * time.Second)
		synctest.Wait()
		if err := holder.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		pass(2 * time.Minute)
		if len(slots) != 1 {
			t.Fatalf("%d waiters have a slot, want 1", len(slots))
		}
		if got := <-slots; got != "a" {
			t.Errorf("got the slot %q, want a", got)
		}
	})
}

func TestRefusalOutlivesTheStringsOfItsFence(t *testing.T) {
	t.Parallel()
	onEachRefusal(t, func(t *testing.T, change markChange) { //nolint:thelper // it is the test
		store := new(markStore)
		var want string
		var loss error
		terms := 0
		err := lockerOn(t, store).Elect(t.Context(), "r", nil, func(ctx context.Context, f fencedstore.Fence) error {
			terms++
			if terms > 1 {
				return nil
			}
			store.apply(change)
			var memory testenv.Buffer
			want = store.write(fencedstore.Fence{Resource: memory.Lend(f.Resource), ID: f.ID, Holder: memory.Lend(f.Holder)}).Error()
			memory.Overwrite()
			if got := *innermostLocks(ctx)[0].refusal.Load(); got.Error() != want {
				t.Errorf("the lock would warn of %v, want %s", got, want)
			}
			<-ctx.Done()
			loss = context.Cause(ctx)
			return loss
		})
		if err != nil || !strings.Contains(loss.Error(), want) {
			t.Errorf("got %v after the loss %q, want no error after a loss with %q", err, loss, want)
		}
	})
}

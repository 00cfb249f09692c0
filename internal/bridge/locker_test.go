package bridge_test

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/internal/bridge"
	"github.com/fenced-go/fenced/internal/owners"
	"github.com/fenced-go/fenced/internal/testenv"
)

type reportingStore struct {
	bridge.GuardReporter
	*memstore.Store
}

func TestEveryEndOfALockRemovesItsOwner(t *testing.T) {
	for name, end := range map[string]func(context.Context, *fencedlock.Locker, *fencedlock.LockSet) error{
		"release": func(ctx context.Context, _ *fencedlock.Locker, set *fencedlock.LockSet) error {
			return set.Release(ctx)
		},
		"MaxHold": func(context.Context, *fencedlock.Locker, *fencedlock.LockSet) error { return nil },
		"Close":   func(_ context.Context, l *fencedlock.Locker, _ *fencedlock.LockSet) error { return l.Close() },
		"hand-over": func(ctx context.Context, _ *fencedlock.Locker, set *fencedlock.LockSet) error {
			_, err := set.HandOver(ctx, time.Minute)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			opts := &fencedlock.Options{
				Stores: []fencedstore.Claimer{reportingStore{Store: memstore.New()}},
				Logger: slog.New(slog.NewTextHandler(new(strings.Builder), nil)),
			}
			if name == "MaxHold" {
				opts.MaxHold = 2 * time.Second
			}
			locker, err := fencedlock.New(locktest.Start(t).Client(t), opts)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = locker.Close() }()
			set, err := locker.AcquireMany(t.Context(), []string{"a", "b"}, nil)
			if err != nil {
				t.Fatal(err)
			}
			owned := func() int {
				return len(slices.DeleteFunc(set.Fences(), func(f fencedstore.Fence) bool { return owners.Of(f.Holder) == nil }))
			}
			if owned() != 2 {
				t.Fatalf("got %d fences with an owner, want 2", owned())
			}
			if err := end(t.Context(), locker, set); err != nil {
				t.Fatal(err)
			}
			testenv.Eventually(t, time.Minute, "the fences lose their owners", func() bool { return owned() == 0 })
		})
	}
}

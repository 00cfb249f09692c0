// Package reusetest checks that a store keeps nothing of its caller's memory. The case is not in
// storetest, because users' adapters that pass storetest must continue to pass.
package reusetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/storetest"
	"github.com/fenced-go/fenced/internal/testenv"
)

// Run tests a store of h in the subtest "caller-reuses-its-memory". It overwrites fences, keys and
// values after the call that was given them.
func Run(t *testing.T, h storetest.Harness) {
	t.Helper()
	t.Run("caller-reuses-its-memory", func(t *testing.T) {
		if h.Parallel {
			t.Parallel()
		}
		store := h.New(t)
		want := map[string][]byte{}
		writeAsTwoHolders(t, reusingCaller{store: store}, "reuse-a", want)
		// If a store caches by resource, an overwritten fence causes a cache miss, which hides the
		// overwritten keys in the cache. So also write under fences that stay intact.
		writeAsTwoHolders(t, reusingCaller{store: store, keepsFences: true}, "reuse-b", want)
		checkValues(t, reusingCaller{store: store}, want)
		if h.Reopen != nil {
			checkValues(t, reusingCaller{store: h.Reopen(t, store)}, want)
		}
	})
}

// writeAsTwoHolders adds, replaces and deletes keys of resource, and records the results in want.
func writeAsTwoHolders(t *testing.T, s fencedstore.Store, resource string, want map[string][]byte) {
	t.Helper()
	claim := func(id int64) fencedstore.Fence {
		f := fencedstore.Fence{Resource: resource, ID: id, Holder: fencedstore.NewHolder()}
		if err := s.Claim(t.Context(), f); err != nil {
			t.Fatalf("Claim of %v: got %v, want nil", f, err)
		}
		return f
	}
	write := func(f fencedstore.Fence, name string, value []byte) {
		key := resource + "-" + name
		if err := s.Write(t.Context(), f, key, value); err != nil {
			t.Fatalf("Write of %q under %v: got %v, want nil", key, f, err)
		}
		want[key] = value
	}

	older := claim(41)
	for _, name := range []string{"kept", "replaced", "deleted"} {
		write(older, name, fmt.Appendf(nil, "%s of %v", name, older))
	}
	newer := claim(42)
	write(newer, "replaced", []byte("second value"))
	write(newer, "deleted", nil)
	write(newer, "added", []byte("last value"))

	if err := s.Claim(t.Context(), older); !errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("late Claim of %v: got %v, want ErrStale", older, err)
	}
	if err := s.Write(t.Context(), older, resource+"-kept", []byte("stale")); !errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("late Write under %v: got %v, want ErrStale", older, err)
	}
}

// checkValues reads each key of want. A nil value stands for a deleted key.
func checkValues(t *testing.T, s fencedstore.Store, want map[string][]byte) {
	t.Helper()
	for key, value := range want {
		var wantErr error
		if value == nil {
			wantErr = fencedstore.ErrNotFound
		}
		got, err := s.Read(t.Context(), key)
		if !errors.Is(err, wantErr) || string(got) != string(value) {
			t.Errorf("Read of %q: got %q, %v, want %q, %v", key, got, err, value, wantErr)
		}
	}
}

// reusingCaller passes copies of its arguments to store, and overwrites the copies after each call.
type reusingCaller struct {
	store       fencedstore.Store
	keepsFences bool // overwrite only keys and values
}

func (c reusingCaller) lendFence(buf *testenv.Buffer, f fencedstore.Fence) fencedstore.Fence {
	if c.keepsFences {
		return f
	}
	return LendFence(buf, f)
}

// Claim implements [fencedstore.Store].
func (c reusingCaller) Claim(ctx context.Context, f fencedstore.Fence) error {
	var buf testenv.Buffer
	defer buf.Overwrite()
	return c.store.Claim(ctx, c.lendFence(&buf, f))
}

// Write implements [fencedstore.Store].
func (c reusingCaller) Write(ctx context.Context, f fencedstore.Fence, key string, value []byte) error {
	var buf testenv.Buffer
	defer buf.Overwrite()
	value = bytes.Clone(value)
	defer clear(value)
	return c.store.Write(ctx, c.lendFence(&buf, f), buf.Lend(key), value)
}

// Read implements [fencedstore.Store].
func (c reusingCaller) Read(ctx context.Context, key string) ([]byte, error) {
	var buf testenv.Buffer
	defer buf.Overwrite()
	return c.store.Read(ctx, buf.Lend(key))
}

// LendFence returns a fence that equals f until buf is overwritten.
func LendFence(buf *testenv.Buffer, f fencedstore.Fence) fencedstore.Fence {
	f.Resource = buf.Lend(f.Resource)
	f.Holder = buf.Lend(f.Holder)
	return f
}

package pgtest

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// Successor is a Store with short waits that records what it reports.
type Successor struct {
	*postgres.Store
	Log       strings.Builder
	Evictions []postgres.Eviction
}

// NewSuccessor returns a Successor on db; each change edits its options.
func NewSuccessor(tb testing.TB, db postgres.DB, changes ...func(*postgres.Options)) *Successor {
	tb.Helper()
	s := &Successor{}
	opts := &postgres.Options{
		EvictAfter: 10 * time.Millisecond, LockTimeout: 50 * time.Millisecond, Logger: slog.New(slog.NewTextHandler(&s.Log, nil)),
		Hooks: &postgres.Hooks{Evicted: func(_ context.Context, e postgres.Eviction) { s.Evictions = append(s.Evictions, e) }},
	}
	for _, change := range changes {
		change(opts)
	}
	s.Store = NewStore(tb, db, opts)
	return s
}

// TakeOver claims as a Locker does.
func (s *Successor) TakeOver(ctx context.Context, f fencedstore.Fence) error {
	ctx, cancel := context.WithTimeout(ctx, Within)
	defer cancel()
	return s.Claim(LeaseContext(ctx, f), f)
}

// WantBusy claims with a lease but no deadline, which gives up soon.
func (s *Successor) WantBusy(tb testing.TB, f fencedstore.Fence, why error) {
	tb.Helper()
	err := s.Claim(LeaseContext(tb.Context(), f), f)
	if busy, ok := errors.AsType[*postgres.BusyError](err); !ok || !errors.Is(busy.EvictErr, why) {
		tb.Errorf("got %v, want busy because of %v", err, why)
	}
}

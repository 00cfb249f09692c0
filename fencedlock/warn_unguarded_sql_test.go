package fencedlock_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/internal/bridge"
)

// reportingStore is a stand-in for a Postgres or MySQL store. For tests with the real stores, see
// test/droppedcontext.
type reportingStore struct {
	bridge.GuardReporter
	*memstore.Store
}

func runSQLProgram(t *testing.T, run func(program)) []string {
	t.Helper()
	return runProgramOn(t, reportingStore{Store: memstore.New()}, run)
}

func guardedQuery(ctx context.Context) error {
	f, err := fencedstore.FromContext(ctx)
	bridge.ReportGuard(f)
	return err
}

func unguardedQuery(context.Context) error { return nil }

type holder interface {
	Context(parent context.Context) (context.Context, context.CancelFunc)
	Release(ctx context.Context) error
}

func (p program) workAndRelease(lock holder, query func(context.Context) error) error {
	ctx, cancel := lock.Context(p.Context())
	err := query(ctx)
	cancel()
	return errors.Join(err, lock.Release(p.Context()))
}

func (p program) steal() {
	p.Helper()
	status, err := p.Inspect(p.Context(), "a")
	p.want(err, nil)
	p.want(p.ForceRelease(p.Context(), "a", status.FenceID), nil)
}

// lockingCalls returns one function for each way of running query under the lock "a".
func lockingCalls(query func(context.Context) error) map[string]func(program) error {
	one := func(ctx context.Context, _ fencedstore.Fence) error { return query(ctx) }
	many := func(ctx context.Context, _ []fencedstore.Fence) error { return query(ctx) }
	set := []string{"a", "b"}
	slots := []string{"a"}
	return map[string]func(program) error{
		"Do":           func(p program) error { return p.Do(p.Context(), "a", nil, one) },
		"TryDo":        func(p program) error { return p.TryDo(p.Context(), "a", nil, one) },
		"Elect":        func(p program) error { return p.Elect(p.Context(), "a", nil, one) },
		"DoMany":       func(p program) error { return p.DoMany(p.Context(), set, nil, many) },
		"TryDoMany":    func(p program) error { return p.TryDoMany(p.Context(), set, nil, many) },
		"DoAny":        func(p program) error { return p.DoAny(p.Context(), slots, nil, one) },
		"TryDoAny":     func(p program) error { return p.TryDoAny(p.Context(), slots, nil, one) },
		"AcceptDo":     func(p program) error { return p.AcceptDo(p.Context(), p.ticket(), nil, one) },
		"AcceptDoMany": func(p program) error { return p.AcceptDoMany(p.Context(), p.ticket(), nil, many) },
		"DoTicket":     func(p program) error { return p.DoTicket(p.Context(), p.ticket(), nil, many) },
		"Acquire":      func(p program) error { return p.workAndRelease(p.lock(), query) },
		"AcquireMany":  func(p program) error { return p.workAndRelease(p.set(), query) },
		"Acquire, released with its own context": func(p program) error {
			lock := p.lock()
			ctx, cancel := lock.Context(p.Context())
			defer cancel()
			return errors.Join(query(ctx), lock.Release(ctx))
		},
		"AcquireMany, released with its own cancelled context": func(p program) error {
			set := p.set()
			ctx, cancel := set.Context(p.Context())
			err := query(ctx)
			cancel()
			return errors.Join(err, set.Release(ctx))
		},
		"Acquire, with a logged fence": func(p program) error {
			lock := p.lock()
			p.Log(lock.Fence())
			return p.workAndRelease(lock, query)
		},
		"Do, which ignores the loss": func(p program) error {
			err := p.Do(p.Context(), "a", &fencedlock.AcquireOptions{MaxHold: briefHold}, func(ctx context.Context, _ fencedstore.Fence) error {
				<-p.lost
				return query(ctx)
			})
			p.want(err, fencedlock.ErrLost)
			return nil
		},
		"Acquire, left to MaxHold": func(p program) error {
			lock, err := p.Acquire(p.Context(), "a", &fencedlock.AcquireOptions{MaxHold: briefHold})
			p.want(err, nil)
			ctx, cancel := lock.Context(p.Context())
			defer cancel()
			err = query(ctx)
			<-p.lost
			return err
		},
	}
}

func TestEveryCallReportsALockWithoutAGuard(t *testing.T) {
	t.Parallel()
	for name, call := range lockingCalls(unguardedQuery) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			lines := runSQLProgram(t, func(p program) { p.want(call(p), nil) })
			if len(lines) != 1 || !strings.Contains(lines[0], "level=WARN") || !strings.Contains(lines[0], "resource=a") {
				t.Errorf("got %q, want one warning that names the resource", lines)
			}
		})
	}
}

func wantNoWarningOnSQL(t *testing.T, name string, run func(program)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		if lines := runSQLProgram(t, run); len(lines) != 0 {
			t.Errorf("got %q, want no warning", lines)
		}
	})
}

func TestNoCallReportsALockWithAGuard(t *testing.T) {
	t.Parallel()
	for name, call := range lockingCalls(guardedQuery) {
		wantNoWarningOnSQL(t, name, func(p program) { p.want(call(p), nil) })
	}
}

func TestWorkThatWasCutShortIsNotReported(t *testing.T) {
	t.Parallel()
	errJob := errors.New("the job failed")
	for name, run := range map[string]func(program){
		"error": func(p program) {
			p.want(p.Do(p.Context(), "a", nil, func(context.Context, fencedstore.Fence) error { return errJob }), errJob)
		},
		"error in DoTicket": func(p program) {
			p.want(p.DoTicket(p.Context(), p.ticket(), nil, func(context.Context, []fencedstore.Fence) error { return errJob }), errJob)
		},
		"error after MaxHold": func(p program) {
			p.want(p.Do(p.Context(), "a", &fencedlock.AcquireOptions{MaxHold: briefHold}, func(context.Context, fencedstore.Fence) error {
				<-p.lost
				return errJob
			}), errJob)
		},
		"panic": func(p program) {
			defer func() { _ = recover() }()
			_ = p.Do(p.Context(), "a", nil, func(context.Context, fencedstore.Fence) error { panic(errJob) })
		},
		"lost before the first query": func(p program) {
			p.want(p.workAndRelease(p.lock(), func(context.Context) error {
				p.steal()
				return nil
			}), fencedlock.ErrLost)
		},
		"cancelled before the first query": func(p program) {
			request, disconnect := context.WithCancel(p.Context())
			lock := p.lock()
			_, cancel := lock.Context(request)
			defer cancel()
			disconnect()
			p.release(lock)
		},
	} {
		wantNoWarningOnSQL(t, name, run)
	}
}

func TestLockThatIsUsedElsewhereIsNotReported(t *testing.T) {
	t.Parallel()
	for name, run := range map[string]func(program){
		"sender of a hand-over": func(p program) {
			p.want(p.Do(p.Context(), "a", nil, func(ctx context.Context, _ fencedstore.Fence) error {
				return fencedlock.HandOver(ctx, time.Minute, func(context.Context, fencedlock.Ticket) error { return nil })
			}), nil)
		},
		"only Lock.Fence": func(p program) {
			lock := p.lock()
			p.Log(lock.Fence())
			p.release(lock)
		},
		"no store reports guards": func(p program) {
			opts := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{memstore.New(), memstore.New()}}
			p.want(p.Do(p.Context(), "a", opts, func(context.Context, fencedstore.Fence) error { return nil }), nil)
		},
	} {
		wantNoWarningOnSQL(t, name, run)
	}
}

func TestSecondStoreDoesNotSilenceTheWarning(t *testing.T) {
	t.Parallel()
	database := reportingStore{Store: memstore.New()}
	bucket := memstore.New()
	for _, stores := range [][]fencedstore.Claimer{{database, bucket}, {bucket, database}} {
		opts := &fencedlock.AcquireOptions{Stores: stores}
		lines := runSQLProgram(t, func(p program) {
			for name, query := range map[string]func(context.Context) error{"guards": guardedQuery, "drops": unguardedQuery} {
				p.want(p.Do(p.Context(), name, opts, func(ctx context.Context, _ fencedstore.Fence) error { return query(ctx) }), nil)
			}
		})
		if len(lines) != 1 || !strings.Contains(lines[0], "resource=drops") {
			t.Errorf("got %q, want a warning only for drops", lines)
		}
	}
}

func TestHarmlessJobLeavesTheWarningForOthers(t *testing.T) {
	t.Parallel()
	nothing := func(context.Context, fencedstore.Fence) error { return nil }
	lines := runSQLProgram(t, func(p program) {
		for i := range 30 {
			p.want(p.Do(p.Context(), fmt.Sprint("cache/", i), nil, nothing), nil)
		}
		p.want(p.Do(p.Context(), "billing", nil, nothing), nil)
	})
	if len(lines) != 11 || !strings.Contains(lines[10], "resource=billing") {
		t.Errorf("got %q, want ten warnings about the cache, and one about billing", lines)
	}
}

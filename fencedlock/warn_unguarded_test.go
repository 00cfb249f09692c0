package fencedlock_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func linesWith(log *testenv.Log, text string) (lines []string) {
	for line := range strings.Lines(log.String()) {
		if strings.Contains(line, text) {
			lines = append(lines, line)
		}
	}
	return lines
}

// program simulates an application that uses a Locker.
type program struct {
	*testing.T
	*fencedlock.Locker
	lost chan struct{} // gets the calls of Hooks.Lost
}

// runProgram is runProgramOn with a memstore. Unlike the SQL stores, a memstore does not tell the
// Locker when a fence is used.
func runProgram(t *testing.T, run func(program)) []string {
	t.Helper()
	return runProgramOn(t, memstore.New(), run)
}

// runProgramOn calls run() with a new Locker, and returns the logged warnings about unused locks.
func runProgramOn(t *testing.T, store fencedstore.Claimer, run func(program)) []string {
	t.Helper()
	rdb, disconnect := connect()
	defer disconnect()
	log, lost := new(testenv.Log), make(chan struct{}, 1)
	locker, err := fencedlock.New(rdb, &fencedlock.Options{
		CommandTimeout: patience,
		Stores:         []fencedstore.Claimer{store},
		Logger:         slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug})),
		// Passing the fence to a hook must not count as using the lock.
		Hooks: &fencedlock.Hooks{
			Acquired: func(context.Context, fencedstore.Fence, fencedlock.Acquisition) {},
			Released: func(context.Context, fencedstore.Fence, time.Duration) {},
			Lost:     func(context.Context, *fencedlock.LostError) { lost <- struct{}{} },
			Working:  func(_, parent context.Context) context.Context { return parent },
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	p := program{t, locker, lost}
	run(p)
	p.want(locker.Close(), nil)
	return linesWith(log, "Lock.Context")
}

func (p program) want(got, want error) {
	p.Helper()
	if !errors.Is(got, want) {
		p.Fatalf("got %v, want %v", got, want)
	}
}

func (p program) lock() *fencedlock.Lock {
	p.Helper()
	lock, err := p.Acquire(p.Context(), "a", nil)
	p.want(err, nil)
	return lock
}

func (p program) set() *fencedlock.LockSet {
	p.Helper()
	set, err := p.AcquireMany(p.Context(), []string{"a", "b"}, nil)
	p.want(err, nil)
	return set
}

func (p program) ticket() fencedlock.Ticket {
	p.Helper()
	ticket, err := p.lock().HandOver(p.Context(), time.Minute)
	p.want(err, nil)
	return ticket
}

func (p program) release(lock interface{ Release(context.Context) error }) {
	p.Helper()
	p.want(lock.Release(p.Context()), nil)
}

func TestLockThatGuardedNothingIsReportedOnce(t *testing.T) {
	t.Parallel()
	for name, run := range map[string]func(program){
		"Acquire":    func(p program) { p.release(p.lock()) },
		"ReleaseNow": func(p program) { p.want(p.lock().ReleaseNow(p.Context()), nil) },
		"set":        func(p program) { p.release(p.set()) },
		"TryAcquire": func(p program) {
			lock, err := p.TryAcquire(p.Context(), "a", nil)
			p.want(err, nil)
			p.release(lock)
		},
		"slot": func(p program) {
			lock, err := p.AcquireAny(p.Context(), []string{"a", "a2"}, nil)
			p.want(err, nil)
			p.release(lock)
		},
		"Accept": func(p program) {
			lock, err := p.Accept(p.Context(), p.ticket(), nil)
			p.want(err, nil)
			p.release(lock)
		},
		"many locks, each released twice": func(p program) {
			for range 3 {
				lock := p.lock()
				p.release(lock)
				p.release(lock)
			}
		},
		"after a correct lock": func(p program) {
			p.want(p.Do(p.Context(), "b", nil, func(context.Context, fencedstore.Fence) error { return nil }), nil)
			p.release(p.lock())
		},
		"lock that is only printed and watched": func(p program) {
			lock := p.lock()
			p.Log(lock, lock.String(), lock.LogValue(), lock.Remaining(), lock.Err(), lock.Renew(p.Context()))
			p.release(lock)
		},
		"set that is only printed": func(p program) {
			set := p.set()
			p.Log(set, set.LogValue(), set.Err())
			p.release(set)
		},
		"lost lock": func(p program) {
			lock := p.lock()
			status, err := p.Inspect(p.Context(), "a")
			p.want(err, nil)
			p.want(p.ForceRelease(p.Context(), "a", status.FenceID), nil)
			p.want(lock.Release(p.Context()), fencedlock.ErrLost)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			lines := runProgram(t, run)
			if len(lines) != 1 || !strings.Contains(lines[0], "level=WARN") || !strings.Contains(lines[0], "resource=a") {
				t.Errorf("got %q, want one warning that names the resource", lines)
			}
		})
	}
}

func TestLockThatIsLeftToExpireIsReportedToo(t *testing.T) {
	t.Parallel()
	for _, isUsed := range []bool{false, true} {
		lines := runProgram(t, func(p program) {
			lock, err := p.Acquire(p.Context(), "a", &fencedlock.AcquireOptions{MaxHold: briefHold})
			p.want(err, nil)
			if isUsed {
				p.Log(lock.Fence())
			}
			<-p.lost
		})
		if (len(lines) == 0) != isUsed {
			t.Errorf("got the warnings %q (the lock was used: %t), want a warning for an unused lock and none for a used one", lines, isUsed)
		}
	}
}

func wantNoWarning(t *testing.T, programs map[string]func(program)) {
	t.Helper()
	for name, run := range programs {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if lines := runProgram(t, run); len(lines) != 0 {
				t.Errorf("got %q, want no warning", lines)
			}
		})
	}
}

func TestCorrectProgramsWithCallbacksAreNotReported(t *testing.T) {
	t.Parallel()
	errJob := errors.New("the job failed")
	one := func(context.Context, fencedstore.Fence) error { return nil }
	many := func(context.Context, []fencedstore.Fence) error { return nil }
	names := []string{"a", "b"}
	wantNoWarning(t, map[string]func(program){
		"Do":       func(p program) { p.want(p.Do(p.Context(), "a", nil, one), nil) },
		"Elect":    func(p program) { p.want(p.Elect(p.Context(), "a", nil, one), nil) },
		"DoMany":   func(p program) { p.want(p.DoMany(p.Context(), names, nil, many), nil) },
		"DoAny":    func(p program) { p.want(p.DoAny(p.Context(), names, nil, one), nil) },
		"AcceptDo": func(p program) { p.want(p.AcceptDo(p.Context(), p.ticket(), nil, one), nil) },
		"Discard":  func(p program) { p.want(p.Discard(p.Context(), p.ticket()), nil) },
		"DoTicket": func(p program) {
			ticket := p.ticket()
			p.want(p.DoTicket(p.Context(), ticket, nil, func(context.Context, []fencedstore.Fence) error { return errJob }), errJob)
			p.want(p.DoTicket(p.Context(), ticket, nil, many), nil)
			p.want(p.DoTicket(p.Context(), ticket, nil, many), nil)
		},
		"DoTicket whose claim fails as the ticket ends": func(p program) {
			ticket, err := p.lock().HandOver(p.Context(), 300*time.Millisecond)
			p.want(err, nil)
			late := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{failsAfter{400 * time.Millisecond, errJob}}}
			p.want(p.DoTicket(p.Context(), ticket, late, many), errJob)
		},
	})
}

func TestCorrectProgramsThatReleaseAreNotReported(t *testing.T) {
	t.Parallel()
	wantNoWarning(t, map[string]func(program){
		"Lock.Context": func(p program) {
			lock := p.lock()
			_, cancel := lock.Context(p.Context())
			cancel()
			p.release(lock)
		},
		"Lock.Fence": func(p program) {
			lock := p.lock()
			p.Log(lock.Fence())
			p.release(lock)
		},
		"LockSet.Context": func(p program) {
			set := p.set()
			_, cancel := set.Context(p.Context())
			cancel()
			p.release(set)
		},
		"LockSet.Fences": func(p program) {
			set := p.set()
			p.Log(set.Fences())
			p.release(set)
		},
		"no store": func(p program) {
			lock, err := p.Acquire(p.Context(), "a", &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{}})
			p.want(err, nil)
			p.release(lock)
		},
		"release after a hand-over": func(p program) {
			set := p.set()
			_, err := set.HandOver(p.Context(), time.Minute)
			p.want(err, nil)
			p.release(set)
		},
		"release after a cancelled hand-over": func(p program) {
			lock := p.lock()
			ended, cancel := context.WithCancel(p.Context())
			cancel()
			_, err := lock.HandOver(ended, time.Minute)
			p.want(err, context.Canceled)
			p.release(lock)
		},
		"Close": func(p program) { p.lock() },
	})
}

type failsAfter struct {
	delay time.Duration
	err   error
}

func (s failsAfter) Claim(context.Context, fencedstore.Fence) error {
	<-time.After(s.delay)
	return fmt.Errorf("claim: %w", s.err)
}

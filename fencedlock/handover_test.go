package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

// holdAll acquires resources, and waits until every node has the locks.
func holdAll(t *testing.T, l *Locker, resources ...string) *LockSet {
	t.Helper()
	set, err := l.AcquireMany(t.Context(), resources, nil)
	if err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
	return set
}

func ticketFor(t *testing.T, l *Locker, resources ...string) Ticket {
	t.Helper()
	ticket, err := holdAll(t, l, resources...).HandOver(t.Context(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
	return ticket
}

func (d deployment) wantLive(t *testing.T, want int) {
	t.Helper()
	synctest.Wait()
	// A slow quorum node can still have a lock after Release. The Locker repeats the release after
	// RecheckAfter, so wait for that.
	if behind := slices.DeleteFunc(slices.Clone(d), func(m *backendtest.Memory) bool { return m.Live() <= want }); len(behind) > 0 && 2*len(behind) < len(d) {
		<-time.After(backend.RecheckAfter)
		synctest.Wait()
	}
	if d.live() != want {
		t.Errorf("got %d locks, want %d", d.live(), want)
	}
}

// losePassReplies makes each server lose its next n replies to hand-over requests.
func (d deployment) losePassReplies(n int32) {
	d.each(func(m *backendtest.Memory) {
		var lost atomic.Int32
		m.After = func(_ context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Pass && lost.Add(1) <= n {
				return backend.NoReply(errors.New("connection reset"))
			}
			return nil
		}
	})
}

func wantGone(t *testing.T, err error, resource string) {
	t.Helper()
	if gone, ok := errors.AsType[*TicketGoneError](err); !ok || !errors.Is(err, ErrTicketGone) || gone.Resource != resource || errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("got %v, want the ticket for %q to be gone", err, resource)
	}
}

// hookCounts are the gauges and counters that a monitor would keep.
type hookCounts struct{ waiting, held, lost, failed atomic.Int32 }

func (c *hookCounts) hooks() *Hooks {
	return &Hooks{
		Waiting:       func(context.Context, Wait) func() { c.waiting.Add(1); return func() { c.waiting.Add(-1) } },
		Acquired:      func(context.Context, fencedstore.Fence, Acquisition) { c.held.Add(1) },
		AcquireFailed: func(context.Context, string, error) { c.failed.Add(1) },
		Released:      func(context.Context, fencedstore.Fence, time.Duration) { c.held.Add(-1) },
		Lost:          func(context.Context, *LostError) { c.held.Add(-1); c.lost.Add(1) },
	}
}

func (c *hookCounts) want(t *testing.T, held, lost, failed int32) {
	t.Helper()
	synctest.Wait()
	if got, want := [4]int32{c.waiting.Load(), c.held.Load(), c.lost.Load(), c.failed.Load()}, [4]int32{0, held, lost, failed}; got != want {
		t.Errorf("waiting, held, lost and failed: got %v, want %v", got, want)
	}
}

func TestHandedOverLockEndsForTheSenderAndOutlastsIt(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		ctx, store := t.Context(), memstore.New()
		var counts hookCounts
		opts := Options{Stores: []fencedstore.Claimer{store}, Hooks: counts.hooks()}
		sender, receiver := d.locker(t, opts), d.locker(t, opts)
		k, err := sender.Acquire(ctx, "r", &AcquireOptions{KeepFor: 2 * time.Hour, MaxHold: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		work, cancel := k.Context(ctx)
		defer cancel()
		ticket, err := k.HandOver(work, time.Hour)
		if err != nil || !errors.Is(context.Cause(work), ErrReleased) {
			t.Fatalf("got %v, and a context that ended with %v; want no error, and the cause ErrReleased", err, context.Cause(work))
		}
		if _, err := k.HandOver(ctx, time.Hour); !errors.Is(err, ErrReleased) {
			t.Errorf("a second HandOver: got %v, want ErrReleased", err)
		}
		if err := errors.Join(k.Release(ctx), sender.Close()); err != nil {
			t.Error(err)
		}
		pass(59 * time.Minute)
		counts.want(t, 0, 0, 0)
		err = receiver.AcceptDo(ctx, ticket, nil, func(ctx context.Context, f fencedstore.Fence) error {
			pass(2 * DefaultTTL)
			counts.want(t, 1, 0, 0)
			if err := store.Write(ctx, k.Fence(), "k", nil); !errors.Is(err, fencedstore.ErrStale) {
				t.Errorf("the sender's write: got %v, want ErrStale", err)
			}
			_, err := receiver.Accept(t.Context(), ticket, nil)
			wantGone(t, err, "r")
			return store.Write(ctx, f, "k", nil)
		})
		if err != nil {
			t.Error(err)
		}
		wantGone(t, receiver.AcceptDo(ctx, ticket, nil, noWork), "r")
		wantGone(t, receiver.Discard(ctx, ticket), "r")
		counts.want(t, 0, 0, 2)
		d.wantLive(t, 0)
	})
}

func TestWaitersKeepTheirOrderBehindATicket(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		sender := d.locker(t, Options{})
		set := holdAll(t, sender, "r")
		served := make(chan int, 4)
		serve := func(i int) func(context.Context, fencedstore.Fence) error {
			return func(context.Context, fencedstore.Fence) error { served <- i; pass(time.Second); return nil }
		}
		var wg sync.WaitGroup
		for i, l := range []*Locker{d.locker(t, Options{}), sender, d.locker(t, Options{})} {
			wg.Go(func() { _ = l.Do(t.Context(), "r", nil, serve(i+1)) })
			pass(time.Second)
		}
		ticket, err := set.HandOver(t.Context(), time.Hour)
		pass(5 * time.Minute)
		if err = errors.Join(err, d.locker(t, Options{}).AcceptDo(t.Context(), ticket, nil, serve(0))); err != nil {
			t.Fatal(err)
		}
		wg.Wait()
		if got := []int{<-served, <-served, <-served, <-served}; !slices.IsSorted(got) {
			t.Errorf("served in the order %v", got)
		}
	})
}

// A Locker can pass a lock between its own waiters without telling Redis. HandOver must work on
// such a lock too. The next waiter must not get the lock while the ticket holds it.
func TestLocalTurnIsHandedOver(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		first, l := holdAll(t, d.locker(t, Options{}), "r"), d.locker(t, Options{})
		turns := make(chan *Lock, 3)
		for range 3 {
			go func() { k, _ := l.Acquire(t.Context(), "r", nil); turns <- k }()
		}
		pass(time.Second)
		if err := errors.Join(first.Release(t.Context()), (<-turns).Release(t.Context())); err != nil {
			t.Fatal(err)
		}
		turn := <-turns
		if turn.lease.Ref().Holder == turn.Fence().Holder {
			t.Fatal("the lock was not passed on in memory")
		}
		ticket, err := turn.HandOver(t.Context(), time.Hour)
		pass(time.Minute)
		if err != nil || len(turns) > 0 {
			t.Fatalf("got %v, and %d waiters have the lock; want no error and 0 such waiters", err, len(turns))
		}
		k, err := d.locker(t, Options{}).Accept(t.Context(), ticket, nil)
		if err != nil || k.Fence().ID <= turn.Fence().ID || k.Release(t.Context()) != nil {
			t.Fatalf("Accept = %v, %v; want a lock with a higher fence than %v, and no error from Accept or Release", k, err, turn)
		}
		if next := <-turns; next.Fence().ID <= k.Fence().ID {
			t.Errorf("got %v after %v, want a higher fence", next, k)
		}
	})
}

func TestEndedTicketIsGone(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(context.Context, deployment, *Locker, Ticket) error{
		"expired": func(context.Context, deployment, *Locker, Ticket) error { pass(time.Hour); return nil },
		"lost": func(_ context.Context, d deployment, _ *Locker, _ Ticket) error {
			d.each((*backendtest.Memory).Wipe)
			return nil
		},
		"forced": func(ctx context.Context, _ deployment, l *Locker, _ Ticket) error {
			status, err := l.Inspect(ctx, "r")
			return errors.Join(err, l.ForceRelease(ctx, "r", status.FenceID))
		},
		"discarded with a context that has ended": func(ctx context.Context, _ deployment, l *Locker, ticket Ticket) error {
			ctx, cancel := context.WithCancel(ctx)
			cancel()
			return l.Discard(ctx, ticket)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) {
				t.Helper()
				var counts hookCounts
				l := d.locker(t, Options{Hooks: counts.hooks()})
				ticket := ticketFor(t, l, "r")
				if err := end(t.Context(), d, l, ticket); err != nil {
					t.Fatal(err)
				}
				d.wantLive(t, 0)
				wantGone(t, l.AcceptDo(t.Context(), ticket, nil, noWork), "r")
				d.wantLive(t, 0)
				counts.want(t, 0, 0, 1)
			})
		})
	}
}

func TestHandOverInsideDo(t *testing.T) {
	t.Parallel()
	errQueue := errors.New("the queue is down")
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		var counts hookCounts
		l := d.locker(t, Options{Hooks: counts.hooks()})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		handOver := func(send func(context.Context, Ticket) error) error {
			return l.Do(ctx, "outer", nil, func(ctx context.Context, _ fencedstore.Fence) error {
				return l.DoMany(ctx, []string{"b", "a"}, nil, func(ctx context.Context, fences []fencedstore.Fence) error {
					return HandOver(fencedstore.NewContext(ctx, fences[1]), time.Hour, send)
				})
			})
		}
		if err := handOver(func(context.Context, Ticket) error { return errQueue }); !errors.Is(err, errQueue) || errors.Is(err, ErrTicketGone) {
			t.Errorf("a failed send: got %v, want errQueue and not ErrTicketGone", err)
		}
		d.wantLive(t, 0)
		func() {
			defer func() { _ = recover() }()
			t.Errorf("got %v, want the panic", handOver(func(context.Context, Ticket) error { panic(errQueue) }))
		}()
		d.wantLive(t, 0)
		var ticket Ticket
		err := handOver(func(ctx context.Context, sent Ticket) error {
			end, _ := ctx.Deadline()
			if _, err := l.Acquire(ctx, "outer", nil); !errors.Is(err, ErrReentrant) || time.Until(end) > time.Minute {
				t.Errorf("the context of send: %v, and a deadline in %v", err, time.Until(end))
			}
			ticket = sent
			return ctx.Err()
		})
		d.wantLive(t, 2)
		if err != nil || !slices.Equal(ticket.Resources(), []string{"a", "b"}) {
			t.Fatalf("got %v, %v; want a ticket for a and b, and no error", ticket, err)
		}
		err = l.AcceptDoMany(ctx, ticket, nil, func(ctx context.Context, _ []fencedstore.Fence) error {
			// The receiver gets the ticket, although the send function returns an error.
			return HandOver(ctx, time.Hour, func(ctx context.Context, next Ticket) error {
				return errors.Join(l.AcceptDoMany(ctx, next, nil, func(context.Context, []fencedstore.Fence) error { return nil }), errQueue)
			})
		})
		wantGone(t, err, "a")
		if !errors.Is(err, errQueue) {
			t.Errorf("got %v, want the error of send too", err)
		}
		d.wantLive(t, 0)
		counts.want(t, 0, 0, 0)
	})
}

func TestTicketThatCannotBeDiscardedIsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	errQueue := errors.New("the queue is down")
	for _, obstacle := range []error{ErrClosed, ErrConfig} {
		t.Run(obstacle.Error(), func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) {
				t.Helper()
				l := d.locker(t, Options{})
				err := l.Do(t.Context(), "r", nil, func(ctx context.Context, _ fencedstore.Fence) error {
					return HandOver(ctx, time.Hour, func(context.Context, Ticket) error {
						synctest.Wait()
						if errors.Is(obstacle, ErrClosed) {
							return errors.Join(errQueue, l.Close())
						}
						d.each(func(m *backendtest.Memory) {
							m.Fault(func(context.Context, *backendtest.Call) error { return &backend.ConfigError{Need: "a right"} })
						})
						return errQueue
					})
				})
				if !errors.Is(err, errQueue) || !errors.Is(err, obstacle) || !errors.Is(err, fencedstore.ErrUnknownOutcome) {
					t.Errorf("got %v, want the error of send, %v and an unknown outcome", err, obstacle)
				}
				d.wantLive(t, 1)
			})
		})
	}
}

func TestMisuseLeavesLockAndTicketAlone(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		ctx, l := t.Context(), d.locker(t, Options{})
		long := numbered(400)
		for i := range long {
			long[i] += strings.Repeat("x", 500)
		}
		ticket, held, large := ticketFor(t, l, "a", "b"), holdAll(t, l, "r"), holdAll(t, l, long...)
		d.each((*backendtest.Memory).ResetCounts)
		errOf := func(_ any, err error) error { return err }
		send := func(context.Context, Ticket) error { return nil }
		var none context.Context
		for name, err := range map[string]error{
			"no validity":     errOf(held.HandOver(ctx, 0)),
			"a long validity": errOf(held.HandOver(ctx, MaxTTL+1)),
			"a large set":     errOf(large.HandOver(ctx, time.Hour)),
			"a nil lock":      errOf((*Lock)(nil).HandOver(ctx, time.Hour)),
			"a nil set":       errOf((*LockSet)(nil).HandOver(ctx, time.Hour)),
			"a nil context":   errors.Join(errOf(held.HandOver(none, time.Hour)), HandOver(none, time.Hour, send), l.Discard(none, ticket)),
			"no lock":         HandOver(ctx, time.Hour, send),
			"no function":     errors.Join(HandOver(ctx, time.Hour, nil), l.AcceptDo(ctx, ticket, nil, nil), l.AcceptDoMany(ctx, ticket, nil, nil)),
			"the zero ticket": errOf(l.Accept(ctx, Ticket{}, nil)),
			"a set's ticket":  errOf(l.Accept(ctx, ticket, nil)),
			"another prefix":  errOf(d.locker(t, Options{Prefix: "other:"}).AcceptMany(ctx, ticket, nil)),
		} {
			if !errors.Is(err, ErrInvalidArgument) {
				t.Errorf("%s: got %v, want ErrInvalidArgument", name, err)
			}
		}
		ended, cancel := context.WithCancel(ctx)
		cancel()
		closed := d.locker(t, Options{})
		_ = closed.Close()
		if err1, err2, err3 := errOf(held.HandOver(ended, time.Hour)), errOf(l.AcceptMany(ended, ticket, nil)), errOf(closed.AcceptMany(ctx, ticket, nil)); !errors.Is(err1, context.Canceled) || !errors.Is(err2, context.Canceled) || !errors.Is(err3, ErrClosed) {
			t.Errorf("got %v, %v and %v; want context.Canceled, context.Canceled and ErrClosed", err1, err2, err3)
		}
		if err := errors.Join(held.Err(), large.Err()); err != nil || d[0].Count(backendtest.Pass) > 0 {
			t.Errorf("got %v after %d requests, want no error after 0", err, d[0].Count(backendtest.Pass))
		}
	})
}

func TestLostLockIsNotHandedOver(t *testing.T) {
	t.Parallel()
	for want, lose := range map[Reason]func(context.Context, deployment, *LockSet) error{
		Expired: func(_ context.Context, d deployment, _ *LockSet) error {
			d.each(func(m *backendtest.Memory) {
				m.Edit(func(model *backendtest.Model) { delete(model.Locks, backendtest.Keys("r").Lock) })
			})
			return nil
		},
		Forced: func(ctx context.Context, _ deployment, set *LockSet) error {
			return set.locks[1].locker.ForceRelease(ctx, "r", set.Fences()[1].ID)
		},
		Closed: func(_ context.Context, _ deployment, set *LockSet) error { return set.locks[0].locker.Close() },
	} {
		t.Run(want.String(), func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) {
				t.Helper()
				var counts hookCounts
				set := holdAll(t, d.locker(t, Options{Hooks: counts.hooks()}), "a", "r", "z")
				if err := lose(t.Context(), d, set); err != nil {
					t.Fatal(err)
				}
				ticket, err := set.HandOver(t.Context(), time.Hour)
				if lost, ok := errors.AsType[*LostError](err); !ok || lost.Reason != want || ticket != (Ticket{}) {
					t.Errorf("HandOver = %v, %v; want no ticket and a LostError with the reason %q", ticket, err, want)
				}
				if err := set.Release(t.Context()); !errors.Is(err, ErrLost) {
					t.Errorf("Release: got %v, want ErrLost", err)
				}
				d.wantLive(t, 0)
				counts.want(t, 0, map[Reason]int32{Expired: 1, Forced: 1, Closed: 3}[want], 0)
			})
		})
	}
}

func TestLostRepliesDoNotSpendATicket(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		l := d.locker(t, Options{})
		d.losePassReplies(3)
		ticket := ticketFor(t, l, "a", "b")
		d.losePassReplies(20) // an outage, through which Accept waits
		set, err := l.AcceptMany(t.Context(), ticket, nil)
		pass(2 * DefaultTTL)
		if err = errors.Join(err, set.Release(t.Context())); err != nil {
			t.Error(err)
		}
		d.wantLive(t, 0)
	})
}

func TestFailedHandOverLeavesNothingLocked(t *testing.T) {
	t.Parallel()
	for name, harm := range map[string]func(deployment){
		"no reply": func(d deployment) { d.losePassReplies(100) },
		"an outage": func(d deployment) {
			end := time.Now().Add(10 * time.Second)
			d.fault(func(context.Context, *backendtest.Call) error {
				if time.Now().Before(end) {
					return backendtest.ErrDown
				}
				return nil
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) {
				t.Helper()
				var counts hookCounts
				set := holdAll(t, d.locker(t, Options{Hooks: counts.hooks()}), "a", "b")
				harm(d)
				if _, err := set.HandOver(t.Context(), time.Hour); !errors.Is(err, ErrUnavailable) || !strings.Contains(err.Error(), `hand over "a"`) {
					t.Errorf("got %v, want ErrUnavailable", err)
				}
				pass(15 * time.Second)
				d.wantLive(t, 0)
				if err := set.Release(t.Context()); err != nil {
					t.Errorf("Release: %v", err)
				}
				counts.want(t, 0, 0, 0)
			})
		})
	}
}

type claimFunc func(fencedstore.Fence) error

func (f claimFunc) Claim(_ context.Context, fence fencedstore.Fence) error { return f(fence) }

func TestFailedClaimFreesTheResourceForARedelivery(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		l, errDown := d.locker(t, Options{}), errors.New("the store is down")
		ticket := ticketFor(t, l, "r")
		down := &AcquireOptions{Stores: []fencedstore.Claimer{claimFunc(func(fencedstore.Fence) error { return errDown })}}
		if err := l.AcceptDo(t.Context(), ticket, down, noWork); !errors.Is(err, errDown) {
			t.Errorf("got %v, want the store's error", err)
		}
		wantGone(t, l.AcceptDo(t.Context(), ticket, nil, noWork), "r")
		d.wantLive(t, 0)
	})
}

func TestReceiverGetsAboveCounterAndMarkWithoutTakingAFreeLock(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		const counter, mark = 1 << 60, 1 << 61
		l, wipe := d.locker(t, Options{}), false
		ahead := &AcquireOptions{Stores: []fencedstore.Claimer{claimFunc(func(f fencedstore.Fence) error {
			if f.ID <= counter {
				t.Errorf("%v is not above the counter", f)
			}
			synctest.Wait()
			if wipe {
				d.each((*backendtest.Memory).Wipe)
			}
			if f.ID <= mark || wipe {
				return &fencedstore.StaleError{Fence: f, Newest: max(mark, f.ID)}
			}
			return nil
		})}}
		ticket := ticketFor(t, l, "r")
		d.each(func(m *backendtest.Memory) { m.SetCounter(counter) })
		if err := l.AcceptDo(t.Context(), ticket, ahead, noWork); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		wipe = true
		if err := l.AcceptDo(t.Context(), ticketFor(t, l, "r"), ahead, noWork); !errors.Is(err, ErrLost) {
			t.Errorf("got %v, want ErrLost", err)
		}
	})
}

func TestSetWithAForcedLockIsFreedByItsReceiver(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		l, names := d.locker(t, Options{}), numbered(2*backend.MaxBatch)
		ticket := ticketFor(t, l, names...)
		status, err := l.Inspect(t.Context(), names[7])
		if err = errors.Join(err, l.ForceRelease(t.Context(), names[7], status.FenceID)); err != nil {
			t.Fatal(err)
		}
		_, err = d.locker(t, Options{}).AcceptMany(t.Context(), ticket, nil)
		wantGone(t, err, names[7])
		d.wantLive(t, 0)
	})
}

func TestLoserOfTheFirstResourceLeavesTheRestToTheWinner(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		ticket := ticketFor(t, d.locker(t, Options{}), "a", "b")
		d.each(func(m *backendtest.Memory) {
			m.Delay(func(c *backendtest.Call) time.Duration {
				if c.Label == "slow" && c.Keys == backendtest.Keys("b") {
					return 500 * time.Millisecond
				}
				return 0
			})
		})
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() {
			if _, err := d.locker(t, Options{Label: "slow"}).AcceptMany(t.Context(), ticket, nil); err != nil {
				t.Errorf("the winner: %v", err)
			}
		})
		synctest.Wait()
		_, err := d.locker(t, Options{}).AcceptMany(t.Context(), ticket, nil)
		wantGone(t, err, "a")
	})
}

func TestQuorumPassesWithoutANodeAndCleansItLater(t *testing.T) {
	t.Parallel()
	down := func(context.Context, *backendtest.Call) error { return backendtest.ErrDown }
	synctest.Test(t, func(t *testing.T) {
		d := deployment(fakeQuorum(3))
		ticket := ticketFor(t, d.locker(t, Options{}), "r")
		d[2].Fault(down)
		if err := d.locker(t, Options{}).AcceptDo(t.Context(), ticket, nil, noWork); err != nil {
			t.Fatal(err)
		}
		d[2].Fault(nil)
		pass(10 * time.Second)
		d.wantLive(t, 0)

		// Leave the lock on only one reachable node. AcceptDo must fail, and must remove the lock
		// from that node.
		l := d.locker(t, Options{})
		ticket = ticketFor(t, l, "r")
		d[0].Wipe()
		d[2].Fault(down)
		wantGone(t, l.AcceptDo(t.Context(), ticket, nil, noWork), "r")
		synctest.Wait()
		if err := l.TryDo(t.Context(), "r", nil, noWork); err != nil {
			t.Error(err)
		}
	})
}

func TestAtMostOneReceiverWinsUnderRandomFaults(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 3, 5} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			t.Parallel()
			won := 0
			for seed := range uint64(40) {
				synctest.Test(t, func(t *testing.T) { won += raceForTicket(t, fakeQuorum(nodes), seed) })
			}
			if won == 0 {
				t.Error("no receiver ever won")
			}
		})
	}
}

// raceForTicket lets four receivers race to accept one ticket, while requests are delayed and
// duplicated, and replies are lost. It returns the number of winners.
func raceForTicket(t *testing.T, d deployment, seed uint64) int {
	t.Helper()
	var mu sync.Mutex
	rnd := rand.New(rand.NewPCG(seed, 1))
	draw := func(n int) int { mu.Lock(); defer mu.Unlock(); return rnd.IntN(n) }
	set := holdAll(t, d.locker(t, Options{}), "r")
	var late, receivers sync.WaitGroup
	d.each(func(m *backendtest.Memory) {
		m.Fault(func(_ context.Context, c *backendtest.Call) error {
			pass(time.Duration(draw(5)) * time.Millisecond)
			if c.Op != backendtest.Pass || draw(4) > 0 {
				return nil
			}
			repeated := *c
			late.Go(func() {
				pass(time.Duration(draw(500)) * time.Millisecond)
				m.Edit(func(model *backendtest.Model) { _, _ = model.Apply(backendtest.Now(), &repeated) })
			})
			return []error{nil, backend.NoReply(errors.New("connection reset"))}[draw(2)]
		})
	})
	var winners atomic.Int32
	if ticket, err := set.HandOver(t.Context(), time.Hour); err == nil {
		for range 4 {
			l := d.locker(t, Options{})
			receivers.Go(func() {
				pass(time.Duration(draw(3)*draw(100)) * time.Millisecond)
				err := l.AcceptDo(t.Context(), ticket, nil, func(context.Context, fencedstore.Fence) error { winners.Add(1); pass(time.Second); return nil })
				if err != nil && !errors.Is(err, ErrTicketGone) && !errors.Is(err, ErrUnavailable) {
					t.Errorf("seed %d: %v", seed, err)
				}
			})
		}
	}
	receivers.Wait()
	pass(10 * time.Second)
	late.Wait()
	if err := d.locker(t, Options{}).TryDo(t.Context(), "r", nil, noWork); winners.Load() > 1 || err != nil {
		t.Errorf("seed %d: %d receivers won, and the next holder got %v; want at most 1 winner and no error", seed, winners.Load(), err)
	}
	return int(winners.Load())
}

func TestLateRequestKeepsTheFenceAfterTheClockWasSetBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, clocks := backendtest.NewMemory(), newSkewed()
		l := testLocker(t, m, clocks, nil)
		ticket := ticketFor(t, l, "r")
		pass(time.Minute)
		var late backendtest.Call
		m.Fault(func(_ context.Context, c *backendtest.Call) error {
			late = *c
			m.Fault(nil)
			clocks.step(-10 * time.Second)
			return backend.NoReply(errors.New("i/o timeout"))
		})
		k, err := l.Accept(t.Context(), ticket, nil)
		m.Do(t.Context(), &late)
		if err = errors.Join(err, k.Renew(t.Context())); err != nil {
			t.Error(err)
		}
	})
}

// HandOver must not call the Answered or RequestFailed hook. If such a hook released the lock,
// HandOver would deadlock.
func TestHandOverCallsNoHookOfAnAcquire(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		calls := 0
		set := holdAll(t, d.locker(t, Options{Hooks: &Hooks{
			Answered:      func(context.Context, string) { calls++ },
			RequestFailed: func(context.Context, string, error) { calls++ },
		}}), "r")
		calls = 0
		d.losePassReplies(1)
		if _, err := set.HandOver(t.Context(), time.Hour); err != nil || calls > 0 {
			t.Errorf("got %v after %d hook calls, want no error after 0", err, calls)
		}
	})
}

func TestLockContextLastsUntilSendReturnsOrTheTicketExpires(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		l := d.locker(t, Options{})
		for sendTakes, want := range map[time.Duration]error{59 * time.Minute: nil, 61 * time.Minute: ErrReleased} {
			err := l.Do(t.Context(), sendTakes.String(), nil, func(work context.Context, f fencedstore.Fence) error {
				err := HandOver(work, time.Hour, func(ctx context.Context, _ Ticket) error {
					pass(sendTakes)
					if lease := fencedstore.LeaseOf(ctx, f); !errors.Is(context.Cause(work), want) || lease == nil || lease.Released() != (want != nil) {
						t.Errorf("after %v: got %v and lease %v, want %v", sendTakes, context.Cause(work), lease, want)
					}
					return nil
				})
				if !errors.Is(context.Cause(work), ErrReleased) || !fencedstore.LeaseOf(work, f).Released() {
					t.Errorf("after send: got %v, want ErrReleased", context.Cause(work))
				}
				return err
			})
			if err != nil {
				t.Error(err)
			}
		}
	})
}

func (d deployment) freeze(duration time.Duration) {
	end := time.Now().Add(duration)
	d.fault(func(ctx context.Context, _ *backendtest.Call) error {
		select {
		case <-time.After(time.Until(end)):
			return nil
		case <-ctx.Done():
			return backend.NoReply(ctx.Err())
		}
	})
}

func TestHandOverStopsWithItsCallerAndCleansUpLater(t *testing.T) {
	t.Parallel()
	const limit = 300 * time.Millisecond
	for _, want := range []error{context.DeadlineExceeded, context.Canceled} {
		for _, inSend := range []bool{false, true} {
			t.Run(fmt.Sprint(want, ", in send: ", inSend), func(t *testing.T) {
				t.Parallel()
				onEachBackend(t, func(t *testing.T, d deployment) {
					t.Helper()
					ctx, cancel := context.WithCancel(t.Context())
					if errors.Is(want, context.Canceled) {
						time.AfterFunc(limit, cancel)
					} else {
						ctx, cancel = context.WithTimeout(ctx, limit)
					}
					defer cancel()
					began := time.Now()
					err := d.locker(t, Options{}).Do(ctx, "r", nil, func(ctx context.Context, _ fencedstore.Fence) error {
						synctest.Wait()
						if !inSend {
							d.freeze(10 * time.Second)
						}
						return HandOver(ctx, time.Hour, func(ctx context.Context, _ Ticket) error {
							synctest.Wait()
							d.freeze(10 * time.Second)
							<-ctx.Done()
							return ctx.Err()
						})
					})
					if took := time.Since(began); took > 2*limit || !errors.Is(err, want) || !errors.Is(err, fencedstore.ErrUnknownOutcome) {
						t.Errorf("got %v after %v, want %q and ErrUnknownOutcome within %v", err, took, want, 2*limit)
					}
					pass(15 * time.Second)
					d.wantLive(t, 0)
				})
			})
		}
	}
}

func TestRestOfATicketIsFreedWhenItsFirstLockIsGone(t *testing.T) {
	t.Parallel()
	accept := func(l *Locker, ctx context.Context, ticket Ticket) error {
		_, err := l.AcceptMany(ctx, ticket, nil)
		return err
	}
	for name, c := range map[string]struct {
		use     func(*Locker, context.Context, Ticket) error
		retaken []string
		after   time.Duration
	}{
		"discarded":                 {use: (*Locker).Discard},
		"discarded behind a holder": {use: (*Locker).Discard, retaken: []string{"a"}},
		"accepted":                  {use: accept},
		"accepted behind a holder":  {use: accept, retaken: []string{"a"}, after: 2 * DefaultTTL},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) {
				t.Helper()
				l := d.locker(t, Options{})
				ticket := ticketFor(t, l, "a", "b", "c")
				status, err := l.Inspect(t.Context(), "a")
				if err = errors.Join(err, l.ForceRelease(t.Context(), "a", status.FenceID)); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
				if c.retaken != nil {
					holdAll(t, l, c.retaken...)
				}
				wantGone(t, c.use(d.locker(t, Options{}), t.Context(), ticket), "a")
				pass(c.after)
				d.wantLive(t, len(c.retaken))
			})
		})
	}
}

func TestSplitVoteForATicketFreesItsSet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := deployment(fakeQuorum(3))
		ticket := ticketFor(t, d.locker(t, Options{}), "a", "b")
		var receivers sync.WaitGroup
		for i, m := range d {
			m.Delay(func(c *backendtest.Call) time.Duration {
				if c.Label == fmt.Sprint(i) {
					return time.Millisecond
				}
				return 10 * time.Millisecond
			})
		}
		for i := range d {
			receivers.Go(func() {
				_, err := d.locker(t, Options{Label: fmt.Sprint(i)}).AcceptMany(t.Context(), ticket, nil)
				wantGone(t, err, "a")
			})
		}
		receivers.Wait()
		pass(time.Second)
		d.wantLive(t, 0)
	})
}

func TestTicketReachesTheNodeThatWasSlowToGrant(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := deployment(fakeQuorum(3))
		l := d.locker(t, Options{})
		d[2].Delay(func(c *backendtest.Call) time.Duration {
			return map[backendtest.Op]time.Duration{backendtest.Propose: 20 * time.Millisecond, backendtest.Pass: 5 * time.Millisecond}[c.Op]
		})
		ticket, err := holdAll(t, l, "a", "b").HandOver(t.Context(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		pass(time.Minute)
		d[0].Fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
		if _, err := l.AcceptMany(t.Context(), ticket, nil); err != nil {
			t.Error(err)
		}
	})
}

func TestHandOverAsksASlowNodeThatHasTheLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := deployment(fakeQuorum(3))
		l := d.locker(t, Options{})
		set := holdAll(t, l, "r")
		d[2].Wipe()
		d[1].Delay(func(*backendtest.Call) time.Duration { return 300 * time.Millisecond })
		holdAll(t, l, "other")
		pass(200 * time.Millisecond) // long enough for the slow node to count as frozen
		if _, err := set.HandOver(t.Context(), time.Hour); err != nil {
			t.Error(err)
		}
	})
}

// silenceOneOfTwo leaves the locks on only nodes 0 and 1, and makes node 1 hang.
func (d deployment) silenceOneOfTwo() {
	d[2].Wipe()
	d[1].Delay(func(*backendtest.Call) time.Duration { return time.Minute })
}

func wantSilentNode(t *testing.T, err error) {
	t.Helper()
	q, ok := errors.AsType[*QuorumError](err)
	if !ok || len(q.Nodes) != 1 || q.Nodes[0].Node != "node 1" || !strings.Contains(err.Error(), "node 1") {
		t.Errorf("got %v, want a QuorumError that names node 1", err)
	}
	if errors.Is(err, ErrUnavailable) || errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("got %v, want an error that leaves no doubt about the lock", err)
	}
}

func TestHandOverNamesTheSilentNodeThatEndsItsLock(t *testing.T) {
	t.Parallel()
	for name, send := range map[string]func(context.Context, deployment, *Locker) error{
		"a set": func(ctx context.Context, d deployment, l *Locker) error {
			set, err := l.AcquireMany(ctx, []string{"a", "b"}, nil)
			if err != nil {
				return err
			}
			synctest.Wait()
			d.silenceOneOfTwo()
			_, err = set.HandOver(ctx, time.Hour)
			return err
		},
		"inside Do": func(ctx context.Context, d deployment, l *Locker) error {
			return l.Do(ctx, "a", nil, func(ctx context.Context, _ fencedstore.Fence) error {
				synctest.Wait()
				d.silenceOneOfTwo()
				return HandOver(ctx, time.Hour, func(context.Context, Ticket) error { return errJob })
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := deployment(fakeQuorum(3))
				err := send(t.Context(), d, d.locker(t, Options{TTL: time.Hour}))
				d[1].Fault(nil)
				pass(5 * time.Minute)
				lost, ok := errors.AsType[*LostError](err)
				if !ok || lost.Reason != RenewFailed || strings.Contains(err.Error(), "expired") {
					t.Fatalf("got %v, want a LostError with RenewFailed", err)
				}
				wantSilentNode(t, err)
				wantSilentNode(t, lost) // hooks and the log see only the LostError
				d.wantLive(t, 0)
			})
		})
	}
}

func TestReceiverNamesTheSilentNodeThatEndsItsTicket(t *testing.T) {
	t.Parallel()
	for name, receive := range map[string]func(*Locker, context.Context, Ticket) error{
		"Discard":  (*Locker).Discard,
		"AcceptDo": func(l *Locker, ctx context.Context, t Ticket) error { return l.AcceptDo(ctx, t, nil, noWork) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := deployment(fakeQuorum(3))
				l := d.locker(t, Options{})
				ticket := ticketFor(t, l, "r")
				d.silenceOneOfTwo()
				err := receive(l, t.Context(), ticket)
				wantGone(t, err, "r")
				wantSilentNode(t, err)
				d[1].Fault(nil)
				pass(5 * time.Minute)
			})
		})
	}
}

func TestDoTicketLogsTheSilentNodeThatEndsItsTicket(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := deployment(fakeQuorum(3))
		var log strings.Builder
		l := d.locker(t, Options{Logger: slog.New(slog.NewTextHandler(&log, nil))})
		ticket := ticketFor(t, l, "r")
		d.silenceOneOfTwo()
		if err := l.DoTicket(t.Context(), ticket, nil, finishJob); err != nil {
			t.Error(err)
		}
		d[1].Fault(nil)
		pass(5 * time.Minute)
		synctest.Wait()
		if !regexp.MustCompile("the ticket is gone.*node 1").MatchString(log.String()) {
			t.Errorf("got the log %q, want a warning that names node 1", &log)
		}
	})
}

func TestHandOverBlamesNoSilentNodeForALockThatIsGone(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{3, 4} {
		synctest.Test(t, func(t *testing.T) {
			d := deployment(fakeQuorum(nodes))
			set := holdAll(t, d.locker(t, Options{}), "r")
			d[0].Wipe()
			d[2].Wipe()
			d[1].Fault(isDown)
			_, err := set.HandOver(t.Context(), time.Hour)
			if lost, ok := errors.AsType[*LostError](err); !ok || lost.Reason != Expired || lost.Err != nil {
				t.Errorf("%d nodes: got %v, want Expired without a cause", nodes, err)
			}
		})
	}
}

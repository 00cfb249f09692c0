package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

var errJob = errors.New("the job has failed")

func finishJob(context.Context, []fencedstore.Fence) error { return nil }

func failJob(context.Context, []fencedstore.Fence) error { return errJob }

// onEachTicket runs test on each backend, for one name and for a set.
func onEachTicket(t *testing.T, test func(t *testing.T, d deployment, names []string)) {
	t.Helper()
	for _, names := range [][]string{{"a"}, {"a", "b", "c"}} {
		t.Run(strings.Join(names, ""), func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) { t.Helper(); test(t, d, names) })
		})
	}
}

// wantTicket checks that a ticket holds each named lock, with about the given TTL left.
func wantTicket(t *testing.T, l *Locker, left time.Duration, names ...string) {
	t.Helper()
	synctest.Wait()
	for _, name := range names {
		s, err := l.Inspect(t.Context(), name)
		if err != nil || !strings.HasPrefix(s.Label, "ticket of ") || (s.TTL-left).Abs() > time.Second {
			t.Errorf("got %v, %v, want a ticket with %v left", s, err, left)
		}
	}
}

func TestLockStaysWithAJobBetweenItsAttempts(t *testing.T) {
	t.Parallel()
	down := &AcquireOptions{Stores: []fencedstore.Claimer{claimFunc(func(fencedstore.Fence) error { return errJob })}}
	for name, attempt := range map[string]func(context.Context, *Locker, Ticket) error{
		"an error":       func(ctx context.Context, l *Locker, t Ticket) error { return l.DoTicket(ctx, t, nil, failJob) },
		"a failed claim": func(ctx context.Context, l *Locker, t Ticket) error { return l.DoTicket(ctx, t, down, finishJob) },
		"a panic": func(ctx context.Context, l *Locker, t Ticket) (err error) {
			defer func() { err, _ = recover().(error) }()
			return l.DoTicket(ctx, t, nil, func(context.Context, []fencedstore.Fence) error { panic(errJob) })
		},
		"a timeout": func(ctx context.Context, l *Locker, t Ticket) error {
			ctx, cancel := context.WithTimeoutCause(ctx, time.Millisecond, errJob)
			defer cancel()
			return l.DoTicket(ctx, t, nil, func(ctx context.Context, _ []fencedstore.Fence) error { <-ctx.Done(); return context.Cause(ctx) })
		},
		"a failed send to the next stage": func(ctx context.Context, l *Locker, t Ticket) error {
			return l.DoTicket(ctx, t, nil, func(ctx context.Context, _ []fencedstore.Fence) error {
				return HandOver(ctx, time.Minute, func(context.Context, Ticket) error { return errJob })
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachTicket(t, func(t *testing.T, d deployment, names []string) {
				t.Helper()
				var counts hookCounts
				l := d.locker(t, Options{Hooks: counts.hooks()})
				ticket := ticketFor(t, l, names...)
				others, stop := loopJobs(t, d.locker(t, Options{}), names[len(names)-1], time.Second)
				for i := range 3 {
					if err := attempt(t.Context(), l, ticket); !errors.Is(err, errJob) || errors.Is(err, ErrTicketGone) {
						t.Fatalf("got %v, want the job's error", err)
					}
					pass(10 * time.Minute)
					wantTicket(t, l, time.Duration(50-10*i)*time.Minute, names...)
				}
				err := l.DoTicket(t.Context(), ticket, nil, func(_ context.Context, fences []fencedstore.Fence) error {
					if others.Load() > 0 || len(fences) != len(names) {
						t.Errorf("got %v after %d other jobs, want %d fences after 0", fences, others.Load(), len(names))
					}
					return nil
				})
				stop()
				if err != nil || counts.held.Load() != 0 {
					t.Errorf("got %v, and hooks that count %d locks; want no error and 0 locks", err, counts.held.Load())
				}
				pass(2 * time.Second)
				d.wantLive(t, 0)
			})
		})
	}
}

func TestDoTicketAndAcceptDoManyAgreeOnAJobThatSucceeds(t *testing.T) {
	t.Parallel()
	onEachTicket(t, func(t *testing.T, d deployment, names []string) {
		t.Helper()
		var counts hookCounts
		l := d.locker(t, Options{Stores: []fencedstore.Claimer{memstore.New()}, Hooks: counts.hooks()})
		type call = func(context.Context, Ticket, *AcquireOptions, func(context.Context, []fencedstore.Fence) error) error
		var outcomes []string
		for _, do := range []call{l.AcceptDoMany, l.DoTicket} {
			var seen []string
			err := do(t.Context(), ticketFor(t, l, names...), &AcquireOptions{Label: "w", KeepFor: time.Minute}, func(ctx context.Context, fences []fencedstore.Fence) error {
				for _, f := range fences {
					seen = append(seen, fmt.Sprint(f.Resource, len(fencedstore.LeaseOf(ctx, f).Stores()), counts.held.Load()))
				}
				return nil
			})
			status, _ := l.Inspect(t.Context(), names[0])
			outcomes = append(outcomes, fmt.Sprint(err, seen, status.Label, status.Kept, do(t.Context(), Ticket{}, nil, finishJob), do(t.Context(), Ticket{}, nil, nil)))
			pass(2 * time.Minute)
			counts.want(t, 0, 0, 0)
		}
		if outcomes[0] != outcomes[1] {
			t.Errorf("AcceptDoMany: %s\nDoTicket: %s", outcomes[0], outcomes[1])
		}
	})
}

func TestFailedJobKeepsItsLockUntilTheTicketEndsOrIsDiscarded(t *testing.T) {
	t.Parallel()
	onEachTicket(t, func(t *testing.T, d deployment, names []string) {
		t.Helper()
		l := d.locker(t, Options{})
		for _, end := range []func(Ticket) error{
			func(ticket Ticket) error { return l.Discard(t.Context(), ticket) },
			func(ticket Ticket) error { return l.AcceptDoMany(t.Context(), ticket, nil, finishJob) },
			func(Ticket) error { pass(time.Hour); return nil },
			func(ticket Ticket) error { // the ticket expires while the job runs
				_ = l.DoTicket(t.Context(), ticket, nil, func(context.Context, []fencedstore.Fence) error { pass(time.Hour); return errJob })
				return nil
			},
			func(ticket Ticket) error { // the job ignores a failed hand-over, and succeeds
				return l.DoTicket(t.Context(), ticket, nil, func(ctx context.Context, _ []fencedstore.Fence) error {
					_ = HandOver(ctx, time.Hour, func(context.Context, Ticket) error { return errJob })
					return nil
				})
			},
			func(ticket Ticket) error { // the same, but the job outlasts its ticket
				return l.DoTicket(t.Context(), ticket, nil, func(ctx context.Context, _ []fencedstore.Fence) error {
					_ = HandOver(ctx, time.Hour, func(context.Context, Ticket) error { return errJob })
					pass(2 * time.Hour)
					return nil
				})
			},
		} {
			ticket := ticketFor(t, l, names...)
			if err := l.DoTicket(t.Context(), ticket, nil, failJob); !errors.Is(err, errJob) {
				t.Fatalf("got %v, want the job's error", err)
			}
			wantTicket(t, l, time.Hour, names...)
			if err := end(ticket); err != nil {
				t.Error(err)
			}
			d.wantLive(t, 0)
			if err := l.DoTicket(t.Context(), ticket, nil, failJob); !errors.Is(err, errJob) {
				t.Fatalf("a ticket that is gone: got %v, want the job's error", err)
			}
			d.wantLive(t, 0)
		}
	})
}

func TestDuplicateDeliveryContinuesAfterTheAttemptThatItHasWaitedFor(t *testing.T) {
	t.Parallel()
	onEachTicket(t, func(t *testing.T, d deployment, names []string) {
		t.Helper()
		l := d.locker(t, Options{})
		ticket := ticketFor(t, l, names...)
		first := make(chan error, 1)
		go func() {
			first <- l.DoTicket(t.Context(), ticket, nil, func(context.Context, []fencedstore.Fence) error { pass(20 * time.Second); return errJob })
		}()
		pass(time.Second)
		began := time.Now()
		err := d.locker(t, Options{}).DoTicket(t.Context(), ticket, nil, func(context.Context, []fencedstore.Fence) error {
			if len(first) == 0 {
				t.Error("two deliveries ran at once")
			}
			return errJob
		})
		if err != errJob { //nolint:errorlint // and nothing else
			t.Errorf("got %v, want the job's error", err)
		}
		if err := <-first; !errors.Is(err, errJob) {
			t.Errorf("the first delivery: got %v, want the job's error", err)
		}
		wantTicket(t, l, time.Hour-time.Since(began)-time.Second, names...)
		pass(2 * DefaultTTL)
		if err := l.AcceptDoMany(t.Context(), ticket, nil, finishJob); err != nil {
			t.Error(err)
		}
	})
}

func TestDeliveryThatRacesWithAReturnKeepsTheTicketsEnd(t *testing.T) {
	t.Parallel()
	onEachTicket(t, func(t *testing.T, d deployment, names []string) {
		t.Helper()
		var slow atomic.Bool
		d.each(func(m *backendtest.Memory) {
			m.After = func(_ context.Context, c *backendtest.Call) error {
				if c.Op == backendtest.Inspect && slow.Load() {
					pass(200 * time.Millisecond) // the first attempt fails meanwhile
				}
				return nil
			}
		})
		l := d.locker(t, Options{})
		ticket, began := ticketFor(t, l, names...), time.Now()
		go func() {
			_ = l.DoTicket(t.Context(), ticket, nil, func(context.Context, []fencedstore.Fence) error { pass(time.Second); return errJob })
		}()
		pass(900 * time.Millisecond)
		slow.Store(true)
		if err := d.locker(t, Options{}).DoTicket(t.Context(), ticket, nil, failJob); !errors.Is(err, errJob) {
			t.Errorf("got %v, want the job's error", err)
		}
		pass(time.Second)
		slow.Store(false)
		wantTicket(t, l, time.Hour-time.Since(began), names...)
	})
}

func TestShutdownDuringTheAcceptKeepsTheTicket(t *testing.T) {
	t.Parallel()
	onEachTicket(t, func(t *testing.T, d deployment, names []string) {
		t.Helper()
		l := d.locker(t, Options{})
		ticket := ticketFor(t, l, names...)
		synctest.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		d.fault(func(_ context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Pass {
				cancel()
				pass(time.Millisecond)
			}
			return nil
		})
		err := l.DoTicket(ctx, ticket, nil, func(ctx context.Context, _ []fencedstore.Fence) error { return ctx.Err() })
		if !errors.Is(err, context.Canceled) || errors.Is(err, ErrUnavailable) {
			t.Errorf("got %v, want the context's error", err)
		}
		pass(time.Minute)
		wantTicket(t, l, 59*time.Minute, names...)
	})
}

func TestJobThatFailsInAnOutageKeepsItsLockWhileTheLeaseLasts(t *testing.T) {
	t.Parallel()
	onEachTicket(t, func(t *testing.T, d deployment, names []string) {
		t.Helper()
		l := d.locker(t, Options{})
		for outage, keeps := range map[time.Duration]bool{DefaultTTL / 2: true, 3 * DefaultTTL: false} {
			ticket, began := ticketFor(t, l, names...), time.Now()
			err := l.DoTicket(t.Context(), ticket, nil, func(context.Context, []fencedstore.Fence) error {
				synctest.Wait()
				d.fault(isDown)
				time.AfterFunc(outage, func() { d.fault(nil) })
				return errJob
			})
			if !errors.Is(err, errJob) || errors.Is(err, ErrLost) == keeps || time.Since(began) > 2*DefaultTTL {
				t.Errorf("an outage of %v: got %v after %v, want errJob within %v (ErrLost too: %t)",
					outage, err, time.Since(began), 2*DefaultTTL, !keeps)
			}
			pass(5 * DefaultTTL)
			if keeps {
				wantTicket(t, l, time.Hour-time.Since(began), names...)
			}
			if err := l.Discard(t.Context(), ticket); (err == nil) != keeps {
				t.Errorf("an outage of %v: Discard returned %v", outage, err)
			}
			d.wantLive(t, 0)
		}
	})
}

// loopHandOvers starts three senders that repeatedly acquire the named locks and hand them over. A
// worker accepts each ticket a second later. done counts the accepted tickets.
func loopHandOvers(t *testing.T, d deployment, names []string) (done *atomic.Int64, stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	done = new(atomic.Int64)
	var wg sync.WaitGroup
	for range 3 {
		l := d.locker(t, Options{})
		wg.Go(func() {
			for ctx.Err() == nil {
				_ = l.DoMany(ctx, names, nil, func(ctx context.Context, _ []fencedstore.Fence) error {
					return HandOver(ctx, time.Hour, func(_ context.Context, ticket Ticket) error {
						wg.Go(func() {
							pass(time.Second)
							_ = l.DoTicket(t.Context(), ticket, nil, func(context.Context, []fencedstore.Fence) error { done.Add(1); pass(3 * time.Second); return nil })
						})
						return nil
					})
				})
			}
		})
	}
	return done, func() { cancel(); wg.Wait() }
}

func TestJobOfACrashedWorkerGetsItsTurnAmongLaterTickets(t *testing.T) {
	t.Parallel()
	onEachTicket(t, func(t *testing.T, d deployment, names []string) {
		t.Helper()
		var counts hookCounts
		l := d.locker(t, Options{Hooks: counts.hooks()})
		ticket := ticketFor(t, l, names...)
		set, err := d.locker(t, Options{}).AcceptMany(t.Context(), ticket, nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, k := range set.locks {
			crash(k)
		}
		done, stop := loopHandOvers(t, d, names[:1])
		defer stop()
		pass(2 * DefaultTTL)
		before := done.Load()
		err = l.DoTicket(t.Context(), ticket, nil, func(context.Context, []fencedstore.Fence) error {
			if turns := done.Load() - before; before == 0 || turns > 4 {
				t.Errorf("it ran after %d turns, and %d before the call", turns, before)
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
		counts.want(t, 0, 0, 0)
	})
}

func TestLoneWorkerYieldsToALaterTicket(t *testing.T) {
	t.Parallel()
	onEachTicket(t, func(t *testing.T, d deployment, names []string) {
		t.Helper()
		l, last := d.locker(t, Options{}), names[len(names)-1]
		expired := ticketFor(t, l, names...)
		pass(time.Hour)
		holder := holdAll(t, d.locker(t, Options{}), last)
		later := make(chan Ticket, 1)
		// DoTicket must keep waiting while holder has the lock. It must give up soon after holder
		// hands the lock over to another job.
		time.AfterFunc(time.Minute, func() {
			ticket, _ := holder.HandOver(t.Context(), time.Hour)
			later <- ticket
		})
		began := time.Now()
		err := l.DoTicket(t.Context(), expired, nil, failJob)
		held, ok := errors.AsType[*HeldError](err)
		waited := time.Since(began) - time.Minute
		if !ok || held.Resource != last || errors.Is(err, context.Canceled) || waited < maxBlockingTicketAge || waited > 2*maxBlockingTicketAge {
			t.Fatalf("got %v after %v, want %q to be held", err, waited, last)
		}
		// Retrying the expired ticket must fail at once. If it waited, it would block the only
		// worker, and the job that holds the lock could never run.
		began = time.Now()
		if err := l.DoTicket(t.Context(), expired, nil, failJob); !errors.Is(err, ErrHeld) || time.Since(began) > time.Second {
			t.Errorf("again: got %v after %v, want ErrHeld at once", err, time.Since(began))
		}
		if err := errors.Join(l.DoTicket(t.Context(), <-later, nil, finishJob), l.DoTicket(t.Context(), expired, nil, finishJob)); err != nil {
			t.Error(err)
		}
		d.wantLive(t, 0)
	})
}

func TestJobDoesNotWaitForTheRestOfItsOwnTicket(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		l, names := d.locker(t, Options{}), []string{"a", "b", "c"}
		for _, forced := range names {
			ticket := ticketFor(t, l, names...)
			status, err := l.Inspect(t.Context(), forced)
			if err = errors.Join(err, l.ForceRelease(t.Context(), forced, status.FenceID)); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			other := holdAll(t, d.locker(t, Options{}), forced)
			time.AfterFunc(time.Minute, func() { _ = other.Release(t.Context()) })
			if err := l.DoTicket(t.Context(), ticket, nil, finishJob); err != nil {
				t.Errorf("without %q: %v", forced, err)
			}
			d.wantLive(t, 0)
		}
	})
}

func TestEachStageRunsOnceIfTheNextTicketIsGone(t *testing.T) {
	t.Parallel()
	onEachTicket(t, func(t *testing.T, d deployment, names []string) {
		t.Helper()
		l := d.locker(t, Options{})
		var ran []int
		err := l.DoTicket(t.Context(), ticketFor(t, l, names...), nil, func(ctx context.Context, _ []fencedstore.Fence) error {
			ran = append(ran, 1)
			// The next stage receives the ticket, although the send function returns an error.
			return HandOver(ctx, time.Hour, func(_ context.Context, next Ticket) error {
				return errors.Join(errJob, l.DoTicket(t.Context(), next, nil, func(context.Context, []fencedstore.Fence) error {
					ran = append(ran, 2)
					return nil
				}))
			})
		})
		if !errors.Is(err, errJob) || !errors.Is(err, ErrTicketGone) || !slices.Equal(ran, []int{1, 2}) {
			t.Errorf("got %v after the stages %v, want errJob and ErrTicketGone after [1 2]", err, ran)
		}
		d.wantLive(t, 0)
	})
}

func TestJobKeepsItsLockThroughAnOutageAndLostReplies(t *testing.T) {
	t.Parallel()
	onEachTicket(t, func(t *testing.T, d deployment, names []string) {
		t.Helper()
		l := d.locker(t, Options{})
		ticket := ticketFor(t, l, names...)
		d.freeze(time.Minute)
		d.losePassReplies(2)
		err := l.DoTicket(t.Context(), ticket, nil, func(context.Context, []fencedstore.Fence) error {
			synctest.Wait()
			d.losePassReplies(2)
			return errJob
		})
		if err != errJob { //nolint:errorlint // and nothing else
			t.Errorf("got %v, want the job's error", err)
		}
		pass(time.Minute)
		if err := l.AcceptDoMany(t.Context(), ticket, nil, finishJob); err != nil {
			t.Error(err)
		}
	})
}

func isDown(context.Context, *backendtest.Call) error { return backendtest.ErrDown }

func TestTicketThatWasNotSentIsReleasedAfterALongOutage(t *testing.T) {
	t.Parallel()
	onEachTicket(t, func(t *testing.T, d deployment, names []string) {
		t.Helper()
		l := d.locker(t, Options{TTL: 2 * time.Second})
		for want, send := range map[string]func() error{
			"may be locked for 1h0m0s": func() error {
				return l.DoMany(t.Context(), names, nil, func(ctx context.Context, _ []fencedstore.Fence) error {
					return HandOver(ctx, time.Hour, func(context.Context, Ticket) error { synctest.Wait(); d.fault(isDown); return errJob })
				})
			},
			"may be locked until the ticket ends": func() error {
				ticket := ticketFor(t, l, names...)
				d.fault(isDown)
				return l.Discard(t.Context(), ticket)
			},
		} {
			if err := send(); !errors.Is(err, fencedstore.ErrUnknownOutcome) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an unknown outcome that %s", err, want)
			}
			pass(10 * time.Minute)
			d.fault(nil)
			pass(time.Minute)
			d.wantLive(t, 0)
		}
	})
}

func TestUsedTicketOnAMinorityBlocksNobody(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{3, 5} {
		synctest.Test(t, func(t *testing.T) {
			d, minority := deployment(fakeQuorum(nodes)), nodes/2
			receiver := d.locker(t, Options{})
			ticket := ticketFor(t, receiver, "r")
			d[:minority].fault(isDown)
			err := receiver.AcceptDo(t.Context(), ticket, nil, noWork)
			later, laterErr := holdAll(t, receiver, "r").HandOver(t.Context(), time.Second)
			if err = errors.Join(err, laterErr, receiver.Discard(t.Context(), later), receiver.Close()); err != nil {
				t.Fatal(err)
			}
			pass(10 * time.Minute)
			d.fault(nil)
			d[nodes-minority:].fault(isDown)
			if err := d.locker(t, Options{}).TryDo(t.Context(), "r", nil, noWork); err != nil {
				t.Errorf("%d nodes: %v", nodes, err)
			}
			d.wantLive(t, 0)
		})
	}
}

func TestTicketOnABareMajorityOutlastsANodeThatIsDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := deployment(fakeQuorum(3))
		l := d.locker(t, Options{})
		ticket := ticketFor(t, l, "r")
		d[0].Fault(isDown)
		_ = l.DoTicket(t.Context(), ticket, nil, failJob)
		pass(time.Second)
		d[0].Fault(nil)
		pass(time.Minute)
		d[2].Fault(isDown)
		if err := d.locker(t, Options{}).TryDo(t.Context(), "r", nil, noWork); !errors.Is(err, ErrHeld) {
			t.Errorf("got %v, want ErrHeld", err)
		}
		d[2].Fault(nil)
		pass(time.Minute)
		if err := l.AcceptDo(t.Context(), ticket, nil, noWork); err != nil {
			t.Error(err)
		}
	})
}

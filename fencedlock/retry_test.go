package fencedlock

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/redisnode"
	"github.com/fenced-go/fenced/fencedstore"
)

// Redis serves no writes until the caller's context ends. The error must report both the outage and
// the deadline.
func TestCallThatEndsInAnOutageReportsTheOutage(t *testing.T) {
	t.Parallel()
	misconf := errors.New("MISCONF")
	names := []string{"x", "y"}
	for name, call := range map[string]func(context.Context, *Locker, Ticket) error{
		"Do":           func(ctx context.Context, l *Locker, _ Ticket) error { return l.Do(ctx, "x", nil, noWork) },
		"DoMany":       func(ctx context.Context, l *Locker, _ Ticket) error { return l.DoMany(ctx, names, nil, finishJob) },
		"DoAny":        func(ctx context.Context, l *Locker, _ Ticket) error { return l.DoAny(ctx, names, nil, noWork) },
		"Elect":        func(ctx context.Context, l *Locker, _ Ticket) error { return l.Elect(ctx, "x", nil, noWork) },
		"AcceptDo":     func(ctx context.Context, l *Locker, t Ticket) error { return l.AcceptDo(ctx, t, nil, noWork) },
		"AcceptDoMany": func(ctx context.Context, l *Locker, t Ticket) error { return l.AcceptDoMany(ctx, t, nil, finishJob) },
		"DoTicket":     func(ctx context.Context, l *Locker, t Ticket) error { return l.DoTicket(ctx, t, nil, finishJob) },
	} {
		for _, fault := range []string{"refused", "unanswered"} {
			t.Run(name+"/"+fault, func(t *testing.T) {
				t.Parallel()
				onEachBackend(t, func(t *testing.T, d deployment) {
					t.Helper()
					l := d.locker(t, Options{})
					k, err := l.Acquire(t.Context(), "a", nil)
					if err != nil {
						t.Fatal(err)
					}
					ticket, err := k.HandOver(t.Context(), time.Hour)
					if err != nil {
						t.Fatal(err)
					}
					d.fault(func(ctx context.Context, c *backendtest.Call) error {
						switch {
						case c.Op == backendtest.Inspect:
							return nil
						case fault == "unanswered":
							return hang(ctx, c)
						}
						return &backend.TransientError{Err: misconf, Replied: true}
					})
					ctx, cancel := context.WithTimeoutCause(t.Context(), 20*time.Second, errJob)
					defer cancel()
					err = call(ctx, l, ticket)
					for class, want := range map[error]bool{
						context.DeadlineExceeded: true, errJob: true, ErrUnavailable: true, misconf: fault == "refused",
						context.Canceled: false, ErrTicketGone: false, ErrHeld: false,
					} {
						if errors.Is(err, class) != want {
							t.Errorf("errors.Is(%q, %q) = %v, want %v", err, class, !want, want)
						}
					}
				})
			})
		}
	}
}

// A client hangs up while the request for a free name is on its way. Only a long silence may blame Redis.
func TestCanceledRequestIsNoOutage(t *testing.T) {
	t.Parallel()
	names := []string{"x", "y"}
	for name, call := range map[string]func(context.Context, *Locker) error{
		"Do":     func(ctx context.Context, l *Locker) error { return l.Do(ctx, "x", nil, noWork) },
		"TryDo":  func(ctx context.Context, l *Locker) error { return l.TryDo(ctx, "x", nil, noWork) },
		"DoMany": func(ctx context.Context, l *Locker) error { return l.DoMany(ctx, names, nil, finishJob) },
		"DoAny":  func(ctx context.Context, l *Locker) error { return l.DoAny(ctx, names, nil, noWork) },
		"Elect":  func(ctx context.Context, l *Locker) error { return l.Elect(ctx, "x", nil, noWork) },
	} {
		for silence, isOutage := range map[time.Duration]bool{time.Millisecond: false, 2 * maxHealthySilence: true} {
			t.Run(name+"/"+silence.String(), func(t *testing.T) {
				t.Parallel()
				onEachBackend(t, func(t *testing.T, d deployment) {
					t.Helper()
					var reported atomic.Bool
					l := d.locker(t, Options{Hooks: &Hooks{RequestFailed: func(context.Context, string, error) { reported.Store(true) }}})
					d.fault(func(ctx context.Context, c *backendtest.Call) error {
						if c.Op == backendtest.Acquire || c.Op == backendtest.Propose {
							return hang(ctx, c)
						}
						return nil
					})
					ctx, cancel := context.WithCancel(t.Context())
					defer time.AfterFunc(silence, cancel).Stop()
					err := call(ctx, l)
					if !errors.Is(err, context.Canceled) || errors.Is(err, ErrUnavailable) != isOutage {
						t.Errorf("got %v, want context.Canceled, and ErrUnavailable: %t", err, isOutage)
					}
					if got := reported.Load(); got != isOutage {
						t.Errorf("RequestFailed was called: %t, want %t", got, isOutage)
					}
				})
			})
		}
	}
}

func refuseLogin(context.Context, *backendtest.Call) error {
	return &backend.TransientError{Err: &redisnode.LoginError{Need: "a password", Err: errors.New("WRONGPASS")}, Replied: true}
}

func doNothing(context.Context, fencedstore.Fence) error { return nil }

func TestRefusedLoginEndsEveryWaitButThatOfElect(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		other, l := testLocker(t, m, newSkewed(), nil), testLocker(t, m, newSkewed(), nil)
		for _, resource := range []string{"a", "b", "r"} {
			mustAcquire(t, other, resource)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		var waits sync.WaitGroup
		for name, wait := range map[string]func() error{
			"Do":        func() error { return l.Do(ctx, "r", nil, doNothing) },
			"second Do": func() error { return l.Do(ctx, "r", nil, doNothing) },
			"DoAny":     func() error { return l.DoAny(ctx, []string{"a", "b"}, nil, doNothing) },
			"a set":     func() error { _, err := l.AcquireMany(ctx, []string{"a", "b"}, nil); return err },
		} {
			waits.Go(func() {
				start := time.Now()
				err := wait()
				took := time.Since(start)
				if !errors.Is(err, ErrConfig) || errors.Is(err, ErrUnavailable) || took < 10*time.Second || took > 30*time.Second {
					t.Errorf("%s: got %v after %v, want ErrConfig after 10 to 30 s", name, err, took)
				}
			})
		}
		pass(time.Second)
		elected := make(chan error, 1)
		go func() { elected <- l.Elect(ctx, "r", nil, doNothing) }()
		pass(time.Second)
		m.Fault(refuseLogin)
		waits.Wait()
		pass(time.Minute)
		if len(elected) > 0 {
			t.Fatalf("Elect ended with %v", <-elected)
		}
		m.Fault(nil)
		if err := <-elected; err != nil {
			t.Errorf("Elect: got %v, want it to lead", err)
		}
	})
}

func TestRefusedLoginIsWaitedOut(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ maxOutage, down, refused time.Duration }{
		"briefly":               {refused: 8 * time.Second},
		"briefly, after outage": {down: time.Minute, refused: 8 * time.Second},
		"within MaxOutage":      {maxOutage: time.Minute, refused: 50 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				m := backendtest.NewMemory()
				l := testLocker(t, m, newSkewed(), &Options{MaxOutage: c.maxOutage})
				mustAcquire(t, l, "other")
				m.Fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
				go func() {
					pass(c.down)
					m.Fault(refuseLogin)
					pass(c.refused)
					m.Fault(nil)
				}()
				if err := l.Do(t.Context(), "r", nil, doNothing); err != nil {
					t.Errorf("got %v, want the lock", err)
				}
			})
		})
	}
}

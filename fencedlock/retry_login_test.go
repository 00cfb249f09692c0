package fencedlock

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/redisnode"
	"github.com/fenced-go/fenced/fencedstore"
)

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

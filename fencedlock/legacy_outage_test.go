package fencedlock

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/legacy"
	"github.com/fenced-go/fenced/fencedlock/internal/quorum"
)

func TestWaitersForALegacyHolderOutlastTheirLeases(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		maxOutage time.Duration
		want      error
	}{
		"default":         {0, nil},
		"long MaxOutage":  {time.Hour, nil},
		"short MaxOutage": {2 * DefaultTTL, ErrUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				m := backendtest.NewMemory()
				clock := newSkewed()
				old := quorum.New([]quorum.Member{{Voter: m}}, quorum.Config{
					TTL: DefaultTTL, NodesPersist: true, Timeouts: backendtest.Timeouts, Clock: clock.now, Logger: noLogger,
				})
				both := legacy.New(m, "fenced:", old, "old:", clock.now)
				l := testLocker(t, both, clock, &Options{MaxOutage: c.maxOutage})
				l.legacy = both
				var wg sync.WaitGroup
				for i, name := range numbered(20) {
					m.Do(t.Context(), &backendtest.Call{Op: backendtest.Acquire, Keys: backend.Keys{Lock: "old:" + name}, Holder: "old", TTL: DefaultTTL})
					wg.Go(func() {
						names := []string{name, name + "/second"}[:1+i%2]
						if err := l.DoMany(t.Context(), names, nil, noWorkOnSet); !errors.Is(err, c.want) {
							t.Errorf("%v: got %v, want %v", names, err, c.want)
						}
					})
				}
				pass(time.Second)
				m.Fault(hang)
				pass(4 * DefaultTTL)
				m.Fault(nil)
				wg.Wait()
			})
		})
	}
}

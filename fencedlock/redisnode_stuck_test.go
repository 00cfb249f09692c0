package fencedlock_test

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/internal/testenv"
)

// A Cluster client that has never logged in has no slot map, so each look-up of a key's server
// needs another token.
func TestHungTokenServiceAfterARefusedLoginHangsNoCall(t *testing.T) {
	t.Parallel()
	nodes := testenv.NewRedisCluster(t, 3)
	for _, name := range []string{"Do", "TryDo", "DoAny", "Inspect"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var hung atomic.Bool
			rdb := cluster(t, nodes, func(o *redis.ClusterOptions) {
				o.CredentialsProvider = func() (user, token string) {
					if hung.Load() {
						<-t.Context().Done()
					}
					return "worker", "expired"
				}
			})
			l := locker(t, rdb, nil)
			if err := l.TryDo(t.Context(), "r", nil, doNothing); !errors.Is(err, fencedlock.ErrConfig) {
				t.Fatalf("got %v, want ErrConfig", err)
			}
			hung.Store(true)
			if err := inTime(t, name, callsWithDeadline(t, l)[name]); !errors.Is(err, fencedlock.ErrUnavailable) {
				t.Errorf("got %v, want ErrUnavailable", err)
			}
		})
	}
}

package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

type allowAll struct{ redis.Limiter }

func TestClientSettingsThatDefeatRecoveryAreWarnings(t *testing.T) {
	t.Parallel()
	addrs := []string{"127.0.0.1:0"} // never dialled
	for _, c := range []struct {
		want string
		rdb  redis.UniversalClient
	}{
		{"", redis.NewClient(&redis.Options{Addr: addrs[0]})},
		{"", redis.NewFailoverClient(&redis.FailoverOptions{SentinelAddrs: addrs})},
		{"", redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrs})},
		{"MaxActiveConns", redis.NewClient(&redis.Options{Addr: addrs[0], MaxActiveConns: 5})},
		{"MaxActiveConns", redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrs, MaxActiveConns: 5})},
		{"Limiter", redis.NewClient(&redis.Options{Addr: addrs[0], Limiter: allowAll{}})},
		{"ReadTimeout", redis.NewFailoverClient(&redis.FailoverOptions{SentinelAddrs: addrs, ReadTimeout: -1})},
		{"ReadTimeout", redis.NewFailoverClient(&redis.FailoverOptions{SentinelAddrs: addrs, ReadTimeout: time.Minute})},
		{"MaxRedirects", redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrs, MaxRedirects: -1})},
		{"Ring", redis.NewRing(&redis.RingOptions{})},
		{"hides", struct{ *redis.Client }{redis.NewClient(&redis.Options{Addr: addrs[0]})}},
	} {
		var r Report
		checkClient(&r, c.rdb, 30*time.Second)
		_ = c.rdb.Close()
		got := slices.DeleteFunc(r.Findings, func(f Finding) bool { return f.Severity != Warning })
		if len(got) != min(len(c.want), 1) || !strings.Contains(fmt.Sprint(got), c.want) {
			t.Errorf("%T: got %v, want a warning about %q", c.rdb, got, c.want)
		}
	}
}

package health

import (
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/redisnode"
)

// checkClient reports go-redis settings that can make a holder lose its lock even while Redis is
// reachable.
func checkClient(r *Report, rdb redis.UniversalClient, ttl time.Duration) {
	add := func(s Severity, text, advice string) { r.Add(s, "client", redisnode.Addr(rdb), text, advice) }
	var maxActive int
	var limiter redis.Limiter
	switch c := rdb.(type) {
	case *redis.Client:
		o := c.Options()
		maxActive = o.MaxActiveConns
		limiter = o.Limiter
		if redisnode.UsesSentinel(c) && (o.ReadTimeout <= 0 || o.ReadTimeout > ttl/3) {
			add(Warning, "ReadTimeout is off or above a third of the TTL, and leaving a silent sentinel takes that long", "lower ReadTimeout, or raise the TTL")
		}
	case *redis.ClusterClient:
		o := c.Options()
		maxActive = o.MaxActiveConns
		if o.MaxRedirects <= 0 {
			add(Warning, "MaxRedirects is off, so renewals fail while a slot migrates", "use the default")
		}
		if o.ClusterSlots != nil {
			add(Notice, "a failover is noticed only when the ClusterSlots function reports it", "with Sentinel, use redis.NewFailoverClient")
		}
	case *redis.Ring:
		maxActive = c.Options().MaxActiveConns
		limiter = c.Options().Limiter
		add(Warning, "a Ring moves names away from a server that it cannot reach, which loses their locks", "use a Cluster, Sentinel or a quorum")
	default:
		add(Warning, fmt.Sprintf("a %T hides the go-redis client, so a silent server or a full pool cannot be bypassed, and only one server is checked", rdb), "pass the go-redis client itself")
	}
	if maxActive > 0 {
		add(Warning, "MaxActiveConns is set, so renewals cannot bypass a full or broken pool", "give the Locker a client without it")
	}
	if limiter != nil {
		add(Warning, "a Limiter is set, and can refuse renewals", "give the Locker a client without it")
	}
}

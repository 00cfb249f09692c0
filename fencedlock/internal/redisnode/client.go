package redisnode

import (
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// cloneClient returns a client on the connections and hooks of c that honours deadlines and
// never retries. By default go-redis ignores a deadline once the command is sent, and both
// are options of a whole client.
func cloneClient(c *redis.Client) *redis.Client {
	clone := c.WithTimeout(backend.Timeout)
	restoreHooks(clone, c)
	o := clone.Options() // the clone's own copy
	o.ContextTimeoutEnabled = true
	o.MaxRetries = 0
	if o.Limiter != nil {
		o.Limiter = limiter{o.Limiter}
	}
	return clone
}

// limiter marks the commands that a Limiter refuses as not sent.
type limiter struct{ redis.Limiter }

// Allow implements [redis.Limiter].
func (l limiter) Allow() error {
	if err := l.Limiter.Allow(); err != nil {
		return &backend.TransientError{Err: err}
	}
	return nil
}

// Addr returns the address of a single server's client, otherwise "".
func Addr(rdb redis.UniversalClient) string {
	if c, ok := rdb.(*redis.Client); ok {
		return c.Options().Addr
	}
	return ""
}

// UsesSentinel reports whether rdb came from redis.NewFailoverClient.
func UsesSentinel(rdb redis.UniversalClient) bool { return Addr(rdb) == "FailoverClient" }

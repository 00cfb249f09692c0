package redisnode

import (
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// cloneClient returns a client that shares the connections and hooks of c, but honors deadlines and
// never retries. We need a clone because go-redis has these settings only per client. timeout
// bounds each read and write.
func cloneClient(c *redis.Client, timeout time.Duration) *redis.Client {
	clone := c.WithTimeout(timeout)
	o := clone.Options() // the clone's own copy
	// By default, go-redis ignores a deadline once the command is sent.
	o.ContextTimeoutEnabled = true
	o.MaxRetries = 0
	if o.Limiter != nil {
		o.Limiter = limiter{o.Limiter}
	}
	return clone
}

// newDirectClient is like cloneClient, but the new client has its own pool and no hooks. The caller
// must close it.
func newDirectClient(c *redis.Client, timeout time.Duration) *redis.Client {
	o := c.Options()
	// Copy only what is needed to connect and log in. Other options hold per-client state.
	return redis.NewClient(&redis.Options{
		Network: o.Network, Addr: o.Addr, Dialer: o.Dialer, DialTimeout: o.DialTimeout, TLSConfig: o.TLSConfig,
		Username: o.Username, Password: o.Password, AuthEmptyPassword: o.AuthEmptyPassword, CredentialsProvider: o.CredentialsProvider,
		CredentialsProviderContext: o.CredentialsProviderContext, StreamingCredentialsProvider: o.StreamingCredentialsProvider,
		DB: o.DB, ClientName: o.ClientName, OnConnect: o.OnConnect, Limiter: o.Limiter,
		Protocol: 2, DisableIdentity: true, PoolSize: 1, MaxRetries: -1,
		ReadTimeout: timeout, WriteTimeout: timeout, ContextTimeoutEnabled: true,
	})
}

// limiter wraps the application's [redis.Limiter], so that a rejection is reported as a transient
// error of a command that was never sent.
type limiter struct{ redis.Limiter }

// Allow implements [redis.Limiter].
func (l limiter) Allow() error {
	if err := l.Limiter.Allow(); err != nil {
		return &backend.TransientError{Err: err}
	}
	return nil
}

// Addr returns the server address if rdb is a *redis.Client, and "" otherwise.
func Addr(rdb redis.UniversalClient) string {
	if c, ok := rdb.(*redis.Client); ok {
		return c.Options().Addr
	}
	return ""
}

// UsesSentinel reports whether rdb came from redis.NewFailoverClient.
func UsesSentinel(rdb redis.UniversalClient) bool { return Addr(rdb) == "FailoverClient" }

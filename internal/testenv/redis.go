package testenv

import (
	"fmt"
	"testing"
)

// Redis is a Redis server that belongs to one test. It is behind a [Proxy].
type Redis struct {
	Proxy *Proxy
	srv   Server
}

// NewRedis starts an empty server with extra arguments of redis-server, such as
// "--appendonly", "yes", and stops it when the test ends. Nothing is written to
// disk unless the arguments say so.
func NewRedis(tb testing.TB, args ...string) *Redis {
	tb.Helper()
	return redisOn(tb, startFirst(tb, "redis", func(p Provider) (Server, error) { return p.Redis(args) }))
}

// NewRedisFrom is like [NewRedis], but uses only the provider p. It calls [Missing] if p is
// unavailable or FENCED_TEST_MODE excludes p.
func NewRedisFrom(tb testing.TB, p Provider, args ...string) *Redis {
	tb.Helper()
	return redisOn(tb, startFrom(tb, p.Name(), p, func(p Provider) (Server, error) { return p.Redis(args) }))
}

// redisOn puts the proxy before a server and leaves both to the test's end.
func redisOn(tb testing.TB, s Server) *Redis {
	tb.Helper()
	r := &Redis{srv: s}
	tb.Cleanup(func() { stopServer(tb, "redis", s) })
	r.ready(tb)
	r.Proxy = proxyFor(tb, s)
	return r
}

func (r *Redis) ready(tb testing.TB) {
	tb.Helper()
	if err := waitReady(r.srv, r.probe); err != nil {
		tb.Fatalf("testenv: redis: %v", err)
	}
}

func (r *Redis) probe() error {
	pong, err := redisDo(r.srv.Addr(), "PING")
	if err == nil && pong != "PONG" {
		err = fmt.Errorf("PING: %v", pong)
	}
	return err
}

// Addr returns the host:port of the server's proxy. The address stays the same across restarts.
func (r *Redis) Addr() string { return r.Proxy.Addr() }

// DirectAddr returns the server's own host:port, which bypasses the proxy. Use it to inspect the
// server during a network fault.
func (r *Redis) DirectAddr() string { return r.srv.Addr() }

// Do runs one command, bypassing the proxy. It returns the reply as a string, an int64, nil, or a
// []any of these types. Any error, including an error reply, fails the test.
func (r *Redis) Do(tb testing.TB, args ...string) any {
	tb.Helper()
	reply, err := r.TryDo(args...)
	if err != nil {
		tb.Fatalf("testenv: redis %v: %v", args, err)
	}
	return reply
}

// TryDo is like [Redis.Do], but returns an error instead of failing the test.
func (r *Redis) TryDo(args ...string) (any, error) { return redisDo(r.srv.Addr(), args...) }

// Pause stops the server as SIGSTOP does: connections stay, nothing answers.
func (r *Redis) Pause(tb testing.TB) {
	tb.Helper()
	harm(tb, "redis", "pause", r.srv.Pause)
}

// Resume ends a pause.
func (r *Redis) Resume(tb testing.TB) {
	tb.Helper()
	harm(tb, "redis", "resume", r.srv.Resume)
}

// Kill kills the server with SIGKILL.
func (r *Redis) Kill(tb testing.TB) {
	tb.Helper()
	harm(tb, "redis", "kill", r.srv.Kill)
}

// Start restarts a killed server with the same address and directory, and waits until the server
// has loaded its data. Only persisted data survives, and persistence is off by default.
func (r *Redis) Start(tb testing.TB) {
	tb.Helper()
	harm(tb, "redis", "start", r.srv.Start)
	r.ready(tb)
}

// Log returns the server's most recent output.
func (r *Redis) Log() string { return r.srv.Log() }

package locktest

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedstore"
)

// Server is an in-process Redis. Its keys expire by the clock of package time, which is fake under
// testing/synctest. Start three Servers to test a quorum.
type Server struct {
	mini      *miniredis.Miniredis
	front     *server.Server // has the clients' connections, and passes their commands to mini
	listener  net.Listener
	accepting sync.Once

	clockMu sync.Mutex
	clock   time.Time // the time up to which the TTLs have run
}

// Start starts a Server that ends with the test. It is for tests; a program
// uses [NewServer].
func Start(tb testing.TB) *Server {
	tb.Helper()
	s, err := NewServer()
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(s.Close)
	return s
}

// NewServer starts a Server. The caller must call Close.
func NewServer() (*Server, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0") //nolint:noctx // there is no name to look up
	if err != nil {
		return nil, fmt.Errorf("locktest: start a server: %w", err)
	}
	s := &Server{mini: miniredis.NewMiniRedis(), front: server.NewServerConn(), listener: listener, clock: time.Now()}
	_, _ = s.mini.Dial() // starts mini without a port, which cannot fail
	commands := s.mini.Server()
	// A quorum needs its servers to be distinct, and up for long enough to vote.
	info := "# Server\r\nrun_id:" + fencedstore.NewHolder() + "\r\nuptime_in_seconds:86400\r\n"
	s.front.SetPreHook(func(peer *server.Peer, cmd string, args ...string) bool {
		s.advanceClock() // the commands of a script bypass front, so no key expires during a script
		if cmd == "INFO" && len(args) == 1 && strings.EqualFold(args[0], "server") {
			peer.WriteBulk(info)
		} else {
			commands.Dispatch(peer, append([]string{cmd}, args...))
		}
		return true
	})
	return s, nil
}

// advanceClock shortens all TTLs by the time since its last call.
//
// The ClockTTL option of miniredis also expires keys between the commands of a script, unlike Redis.
// A script could then read its lock, extend nothing, and report success.
func (s *Server) advanceClock() {
	s.clockMu.Lock()
	defer s.clockMu.Unlock()
	// Wait for a running script first. Otherwise the wait would count against a TTL that is set next.
	s.mini.Lock()
	now := time.Now()
	s.mini.Unlock()
	if now.After(s.clock) { // a synctest bubble is in the past of a Server that was started outside it
		s.mini.FastForward(now.Sub(s.clock))
		s.clock = now
	}
}

// Close stops the server and cuts all connections.
func (s *Server) Close() {
	_ = s.listener.Close()
	s.mini.Lock()
	s.mini.CtxCancel() // front must get no further connection, and waits for blocking commands
	s.mini.Unlock()
	s.front.Close()
	s.mini.Close() // last, because a script or INFO panics in a closed miniredis
}

// Addr returns the server's host and port, on 127.0.0.1. The port answers once Addr has been called.
// Do not call Addr under testing/synctest: waiting for a socket stops the bubble's clock.
func (s *Server) Addr() string {
	s.accepting.Do(func() { go s.accept() })
	return s.listener.Addr().String()
}

// Client returns a new client with hooks, such as [Faults]. It connects in memory, and is closed
// when the test ends.
func (s *Server) Client(tb testing.TB, hooks ...redis.Hook) *redis.Client {
	tb.Helper()
	// Addr only names the server, as in a quorum's errors. go-redis would look up a host name, but not
	// an IP address. The pool is large, because a wait for a connection takes a timer from a global
	// cache of go-redis, and a timer of another synctest bubble ends the process.
	rdb := redis.NewClient(&redis.Options{Addr: s.listener.Addr().String(), Dialer: s.dial, PoolSize: 1000})
	closed := make(chan struct{})
	for _, h := range hooks {
		if faults, ok := h.(*Faults); ok {
			h = clientFaults{faults, closed}
		}
		rdb.AddHook(h)
	}
	tb.Cleanup(func() { close(closed) })
	tb.Cleanup(func() { _ = rdb.Close() })
	return rdb
}

// Locker returns a new Locker on a new client that has the given hooks, such as [Faults]. The
// Locker and the client are closed when the test ends. opts may be nil. If fencedlock.New rejects
// opts, the test fails.
func (s *Server) Locker(tb testing.TB, opts *fencedlock.Options, hooks ...redis.Hook) *fencedlock.Locker {
	tb.Helper()
	l, err := fencedlock.New(s.Client(tb, hooks...), opts)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = l.Close() })
	return l
}

// Held reports whether resource is locked, under any key prefix (fencedlock.Options.Prefix).
func (s *Server) Held(resource string) bool { return len(s.lockKeys(resource)) > 0 }

// Expire ends the lease on resource as if its TTL had run out, and reports whether there was a
// lock. The holder notices the loss at its next renewal.
//
// Like [Server.Steal], Expire finds the lock under any key prefix, and may block for half a second.
func (s *Server) Expire(resource string) bool {
	expired := false
	locks := s.lockKeys(resource)
	s.endLocks(locks, func() {
		for _, key := range locks {
			if s.mini.Del(key) {
				expired = true
			}
		}
	})
	return expired
}

// endLocks calls end, which must delete or replace the given keys. It then waits until no Locker
// can hand out the old locks.
func (s *Server) endLocks(keys []string, end func()) {
	reserved := slices.ContainsFunc(keys, s.hasReservedFences)
	end()
	if reserved {
		// For this long, a Locker may still pass the lock to its own waiters without asking Redis.
		time.Sleep(backend.FirstLease)
	}
}

// hasReservedFences reports whether key is a lock whose Locker has reserved further fences for its
// own waiters. The fence counter is then ahead of the lock's fence.
func (s *Server) hasReservedFences(key string) bool {
	stem, isLock := strings.CutSuffix(key, "}:lock")
	value, lockErr := s.mini.Get(key)
	counter, counterErr := s.mini.Get(stem + "}:fence")
	_, fenceAndLabel, _ := strings.Cut(value, ":")
	return isLock && lockErr == nil && counterErr == nil && !strings.HasPrefix(fenceAndLabel, counter+":")
}

// keys returns all keys that have not expired.
func (s *Server) keys() []string {
	s.advanceClock()
	return s.mini.Keys()
}

var tagEscaper = strings.NewReplacer("%", "%25", "{", "%7B", "}", "%7D")

// lockKeys returns the lock keys of resource under any prefix. Matching by suffix is safe, because
// prefixes cannot contain braces.
func (s *Server) lockKeys(resource string) []string {
	suffix := "{" + tagEscaper.Replace(resource) + "}:lock"
	return slices.DeleteFunc(s.keys(), func(key string) bool { return !strings.HasSuffix(key, suffix) })
}

// stolenFor outlasts a test, also on the fake clock of testing/synctest.
const stolenFor = 100 * 365 * 24 * time.Hour

// stealScript replaces a lock's holder atomically, so that no waiter gets the lock in between. KEYS
// are the lock and the fence counter. ARGV are the new holder, the time in µs and the TTL in ms.
const stealScript = `
local newest = redis.call('GET', KEYS[2])
if newest and tonumber(newest) >= tonumber(ARGV[2]) then
  redis.call('INCR', KEYS[2])
else
  redis.call('SET', KEYS[2], ARGV[2])
end
local fence = redis.call('GET', KEYS[2])
redis.call('SET', KEYS[1], ARGV[1] .. ':' .. fence .. ':locktest', 'PX', ARGV[3])
return fence`

// Steal gives resource to a new holder, and returns that holder's fence. It simulates a lease that
// runs out while its holder is paused.
//
// The new fence is higher than the old one. No store has claimed it: claim it in the test if you
// need to.
//
// The new holder keeps the lock until the test ends or the lock is stolen again. Waiters go on
// waiting.
//
// Steal finds the lock under any key prefix (fencedlock.Options.Prefix). If resource is not locked,
// Steal uses the default prefix.
//
// Steal may block for half a second. If the old holder had to wait for the lock, its Locker may
// pass the lock to its other waiters for that long, without asking Redis. Steal returns once no
// waiter can get the stolen lock.
func (s *Server) Steal(tb testing.TB, resource string) fencedstore.Fence {
	tb.Helper()
	lock := fencedlock.DefaultPrefix + "{" + tagEscaper.Replace(resource) + "}:lock"
	if locks := s.lockKeys(resource); len(locks) > 0 {
		lock = locks[0]
	}
	f := fencedstore.Fence{Resource: resource, Holder: fencedstore.NewHolder()}
	keys := []string{lock, strings.TrimSuffix(lock, "lock") + "fence"}
	var err error
	s.endLocks([]string{lock}, func() {
		f.ID, err = s.Client(tb).Eval(tb.Context(), stealScript, keys, f.Holder, time.Now().UnixMicro(), stolenFor.Milliseconds()).Int64()
	})
	if err != nil {
		tb.Fatalf("locktest: steal %q: %v", resource, err)
	}
	tb.Cleanup(func() {
		if value, err := s.mini.Get(lock); err == nil && strings.HasPrefix(value, f.Holder+":") {
			s.mini.Del(lock)
		}
	})
	return f
}

// Wipe deletes all data, like a restart of a Redis without persistence. It may block for half a
// second; [Server.Steal] explains why.
//
// The Server keeps its uptime, as after FLUSHALL. In a quorum it therefore votes again at once,
// unlike a restarted Redis.
func (s *Server) Wipe() {
	// Without its counter, the next fence comes from the clock alone. On Windows, the clock can stand
	// still for 15.6 ms, so wait for its next tick.
	start := time.Now().UnixMicro()
	for time.Now().UnixMicro() == start {
		time.Sleep(time.Millisecond)
	}
	s.endLocks(s.keys(), s.mini.FlushAll)
}

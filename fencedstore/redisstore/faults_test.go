package redisstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// loseFirstReply returns a dialer that drops the reply to the first EVALSHA, and then calls lost.
func loseFirstReply(lost func(request []byte)) func(context.Context, string, string) (net.Conn, error) {
	var done atomic.Bool
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		return &lossyConn{Conn: conn, done: &done, lost: lost}, err
	}
}

type lossyConn struct {
	net.Conn
	done    *atomic.Bool
	lost    func([]byte)
	request []byte
}

func (c *lossyConn) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte("evalsha")) && !c.done.Swap(true) {
		c.request = bytes.Clone(p)
	}
	return c.Conn.Write(p)
}

func (c *lossyConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.request == nil || err != nil {
		return n, err
	}
	c.lost(c.request)
	_ = c.Close()
	return 0, io.EOF
}

// Not parallel: it needs the same lane for each call.
func TestRetryAppliesOnce(t *testing.T) {
	server, ctx := testenv.NewRedis(t), t.Context()
	wantErr(t, incr(ctx, claimed(t, server), fence(1), "n"), nil)
	var request []byte
	s := open(t, redis.NewClient(&redis.Options{Addr: server.Addr(), Dialer: loseFirstReply(func(r []byte) { request = r })}), "")
	for range 10 {
		wantErr(t, incr(ctx, s, fence(1), "n"), nil)
	}
	late, err := new(net.Dialer).DialContext(ctx, "tcp", server.Addr())
	wantErr(t, err, nil)
	_, err = late.Write(request) // a copy that the network has delayed
	wantErr(t, errors.Join(err, late.SetDeadline(time.Now().Add(time.Minute))), nil)
	_, err = late.Read(make([]byte, 1))
	wantErr(t, errors.Join(err, late.Close()), nil)
	wantValue(t, s, "n", "11")

	for i, want := range []int64{2, 1} { // the receipt outlives a repeated claim, but no newer one
		wantErr(t, s.Claim(ctx, fence(int64(i+1))), nil)
		if got := s.client.HLen(ctx, s.markKey("r")).Val(); got != want {
			t.Errorf("got %d fields, want %d", got, want)
		}
	}
}

func TestRefusedRetryIsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	server, ctx := testenv.NewRedis(t), t.Context()
	successor := claimed(t, server)
	wantErr(t, incr(ctx, successor, fence(2), "n"), fencedstore.ErrNotClaimed) // sent twice, for NOSCRIPT
	dial := loseFirstReply(func([]byte) { wantErr(t, successor.Claim(ctx, fence(2)), nil) })
	err := incr(ctx, open(t, redis.NewClient(&redis.Options{Addr: server.Addr(), Dialer: dial}), ""), fence(1), "n")
	if wantErr(t, err, fencedstore.ErrUnknownOutcome); errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("an applied write is reported as refused: %v", err)
	}
	wantValue(t, successor, "n", "1")
}

func TestFullServerIsADefiniteFailure(t *testing.T) {
	t.Parallel()
	server, ctx := testenv.NewRedis(t), t.Context()
	s := claimed(t, server)
	server.Do(t, "CONFIG", "SET", "maxmemory", "1")
	for _, err := range []error{incr(ctx, s, fence(1), "n"), s.Claim(ctx, fence(2))} {
		if !redis.HasErrorPrefix(err, "OOM") || errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Errorf("got %v", err)
		}
	}
	server.Do(t, "CONFIG", "SET", "maxmemory", "0")
	wantErr(t, incr(ctx, s, fence(1), "n"), nil)
	wantValue(t, s, "n", "1")
}

func TestClaimEndsWithItsContext(t *testing.T) {
	t.Parallel()
	server := testenv.NewRedis(t)
	s := open(t, redis.NewClient(&redis.Options{Addr: server.Addr(), ReadTimeout: -1}), "")
	server.Proxy.CutReplies()
	defer server.Proxy.Heal() // closing a go-redis 9.19 client waits for its handshake
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	wantErr(t, s.Claim(ctx, fence(1)), context.DeadlineExceeded)
}

// This is the documented limit of the store.
func TestFailoverCanReadmitTheOlderHolder(t *testing.T) {
	t.Parallel()
	primary, replica, ctx := testenv.NewRedis(t, "--repl-diskless-sync-delay", "0"), testenv.NewRedis(t), t.Context()
	s := claimed(t, primary)
	host, port, _ := strings.Cut(primary.DirectAddr(), ":")
	replica.Do(t, "REPLICAOF", host, port)
	testenv.Eventually(t, time.Minute, "the claim is replicated", func() bool {
		n, _ := replica.TryDo("DBSIZE")
		return fmt.Sprint(n) == "1"
	})
	replica.Do(t, "REPLICAOF", "NO", "ONE")
	wantErr(t, s.Claim(ctx, fence(2)), nil)

	promoted := open(t, redis.NewClient(&redis.Options{Addr: replica.Addr()}), "")
	wantErr(t, incr(ctx, promoted, fence(1), "n"), nil)
	wantErr(t, incr(ctx, promoted, fence(2), "n"), fencedstore.ErrNotClaimed)
}

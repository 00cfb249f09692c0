package redisnode

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/internal/testenv"
)

// go-redis has a separate pool for pipelines. idleConns must count that pool's connections too.
func TestIdleConnectionOfAPipelineIsCounted(t *testing.T) {
	t.Parallel()
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).Addr()})
	t.Cleanup(func() { _ = rdb.Close() })
	pipeline := rdb.Pipeline()
	pipeline.Ping(t.Context())
	if _, err := pipeline.Exec(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := idleConns(rdb, true); got != 1 {
		t.Errorf("got %d idle connections for pipelines, want 1", got)
	}
}

// dialWebServer returns a connection that answers every request as an HTTP server would.
func dialWebServer(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	go func() {
		request := make([]byte, 4096)
		for {
			if _, err := server.Read(request); err != nil {
				return
			}
			_, _ = io.WriteString(server, "HTTP/1.1 400 Bad Request\r\n")
		}
	}()
	return client, nil
}

// A malformed reply must not be retried like an outage. Only the text of go-redis's error tells the
// two apart.
func TestMalformedReplyIsNoOutage(t *testing.T) {
	t.Parallel()
	rdb := redis.NewClient(&redis.Options{Dialer: dialWebServer, MaxRetries: -1})
	t.Cleanup(func() { _ = rdb.Close() })
	err := rdb.Ping(t.Context()).Err()
	if err == nil {
		t.Fatal("go-redis has accepted a reply in HTTP")
	}
	if got := new(Node).classify(err); !errors.As(got, new(*backend.ReplyError)) {
		t.Errorf("got %T for %q, want a ReplyError", got, err)
	}
}

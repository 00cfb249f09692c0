package takeover_test

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/filestore"
	"github.com/fenced-go/fenced/fencedstore/redisstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// writeFunc stores value. It calls stall as late as possible before the write takes effect.
type writeFunc func(ctx context.Context, f fencedstore.Fence, value string, stall func()) error

// stoppedHolderIsRefused pauses a holder in a child process until a successor has written. The
// store must then refuse the holder's write. Both processes call connect(), but only the parent
// calls start().
func stoppedHolderIsRefused(t *testing.T, start func() (addr string, read func() string), connect func(addr string) (fencedstore.Claimer, writeFunc)) {
	t.Helper()
	hold := func(redisAddr, addr, value string, stall func()) (result error) {
		store, write := connect(addr)
		l := newLocker(t, redisAddr, store, fencedlock.Options{TTL: 2 * time.Second})
		err := l.Do(t.Context(), "r", nil, func(ctx context.Context, f fencedstore.Fence) error {
			// Ignore the loss of the lock, so that only the store can stop the write.
			result = write(context.WithoutCancel(ctx), f, value, stall)
			return nil
		})
		return errors.Join(result, err)
	}
	if args := testenv.ChildArgs(); args != nil {
		if err := hold(args[0], args[1], "stale", testenv.Stall); !errors.Is(err, fencedstore.ErrStale) {
			t.Errorf("the stopped holder got %v, want ErrStale", err)
		}
		return
	}
	addr, read := start()
	redisAddr := testenv.NewRedis(t).Addr()
	resume := testenv.StopChild(t, redisAddr, addr)
	must(t, hold(redisAddr, addr, "successor", func() {}))
	resume()
	if got := read(); got != "successor" {
		t.Errorf("the store has %q", got)
	}
}

func TestStoppedHolderOfFiles(t *testing.T) {
	t.Parallel()
	stoppedHolderIsRefused(t, func() (string, func() string) {
		dir := t.TempDir()
		return dir, func() string {
			data, _ := os.ReadFile(filepath.Join(dir, "k"))
			return string(data)
		}
	}, func(dir string) (fencedstore.Claimer, writeFunc) {
		s, err := filestore.Open(dir, nil)
		must(t, err)
		return s, func(ctx context.Context, f fencedstore.Fence, value string, stall func()) error {
			return s.WriteStream(ctx, f, "k", func(w io.Writer) error {
				_, err := io.WriteString(w, value)
				stall()
				return err
			})
		}
	})
}

func TestStoppedConsumerOfARedisStream(t *testing.T) {
	t.Parallel()
	stoppedHolderIsRefused(t, func() (string, func() string) {
		server := testenv.NewRedis(t)
		server.Do(t, "XGROUP", "CREATE", "r", "g", "0", "MKSTREAM")
		server.Do(t, "XADD", "r", "1-1", "k", "v")
		server.Do(t, "XADD", "r", "2-1", "k", "v")
		return server.Addr(), func() string {
			if server.Do(t, "XACK", "r", "g", "1-1") != int64(1) {
				t.Error("the stopped consumer has acknowledged its message")
			}
			value, _ := server.Do(t, "GET", "k").(string)
			return value
		}
	}, func(addr string) (fencedstore.Claimer, writeFunc) {
		rdb := redis.NewClient(&redis.Options{Addr: addr})
		t.Cleanup(func() { _ = rdb.Close() })
		s, err := redisstore.New(rdb, nil)
		must(t, err)
		return s, func(ctx context.Context, f fencedstore.Fence, value string, stall func()) error {
			read, err := rdb.XReadGroup(ctx, &redis.XReadGroupArgs{Group: "g", Consumer: "c", Streams: []string{"r", ">"}, Count: 1}).Result()
			must(t, err)
			return s.Pipelined(ctx, f, func(p redis.Pipeliner) error {
				p.Set(ctx, "k", value, 0)
				p.XAck(ctx, "r", "g", read[0].Messages[0].ID)
				stall()
				return nil
			})
		}
	})
}

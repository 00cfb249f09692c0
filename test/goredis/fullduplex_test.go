package goredis_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/redisstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

var holder = fencedstore.Fence{Resource: "r", ID: 1, Holder: "h"}

func newFullDuplex(t *testing.T, server *testenv.Redis) *redis.AutoPipeliner {
	t.Helper()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr(), ReadTimeout: patience})
	t.Cleanup(func() { _ = rdb.Close() })
	pipeliner, err := rdb.AutoPipelineWithOptions(&redis.AutoPipelineOptions{FullDuplex: true})
	must(t, err)
	return pipeliner
}

// newClaimedStore returns a store in which holder has claimed, and has counted "n" up to 1.
func newClaimedStore(t *testing.T, client redis.UniversalClient) *redisstore.Store {
	t.Helper()
	store, err := redisstore.New(client, nil)
	must(t, err)
	must(t, store.Claim(t.Context(), holder))
	must(t, increment(t.Context(), store, 1))
	return store
}

func increment(ctx context.Context, store *redisstore.Store, by any) error {
	return store.Pipelined(ctx, holder, func(p redis.Pipeliner) error { return p.Do(ctx, "incrby", "n", by).Err() })
}

func wantCertain(t *testing.T, err, class error) {
	t.Helper()
	if !errors.Is(err, class) || errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("got %v, want %v and a known outcome", err, class)
	}
}

// cancelingArgument cancels its call at the last moment: while go-redis encodes the command.
type cancelingArgument struct{ cancel func() }

func (a cancelingArgument) MarshalBinary() ([]byte, error) {
	a.cancel()
	return []byte("1"), nil
}

// wrapper is an application's type, which hides what kind of client it has.
type wrapper struct{ redis.UniversalClient }

func TestCanceledCallFailsNoOtherCommandOnAFullDuplexPipeliner(t *testing.T) {
	for name, wrap := range map[string]func(redis.UniversalClient) redis.UniversalClient{
		"bare":    func(c redis.UniversalClient) redis.UniversalClient { return c },
		"wrapped": func(c redis.UniversalClient) redis.UniversalClient { return wrapper{c} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := testenv.NewRedis(t)
			direct := redis.NewClient(&redis.Options{Addr: server.DirectAddr()})
			t.Cleanup(func() { _ = direct.Close() })
			pipeliner := newFullDuplex(t, server)
			store := newClaimedStore(t, wrap(pipeliner))
			must(t, pipeliner.Set(t.Context(), "other", 0, 0).Err())

			server.Proxy.Delay(200 * time.Millisecond) // keeps the other command waiting for its reply
			other := make(chan error, 1)
			go func() { other <- pipeliner.Incr(t.Context(), "other").Err() }()
			testenv.Eventually(t, patience, "the other command is applied", func() bool { return direct.Get(t.Context(), "other").Val() == "1" })
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			wantCertain(t, increment(ctx, store, cancelingArgument{cancel}), context.Canceled)
			must(t, <-other)
			if got := direct.MGet(t.Context(), "other", "n").Val(); got[0] != "1" || got[1] != "1" {
				t.Errorf("got the counters %v, want 1 and 1", got)
			}
		})
	}
}

func TestFullDuplexPipelinerHasExactOutcomes(t *testing.T) {
	t.Parallel()
	server := testenv.NewRedis(t)
	store := newClaimedStore(t, newFullDuplex(t, server))
	wantCertain(t, increment(t.Context(), store, struct{}{}), fencedstore.ErrInvalidArgument)

	lost := server.Proxy.LoseReply("incrby")
	must(t, increment(t.Context(), store, 1)) // go-redis still retries, and gets the first attempt's reply
	select {
	case <-lost:
	default:
		t.Error("no reply was lost")
	}
	if got := fmt.Sprint(server.Do(t, "GET", "n")); got != "2" {
		t.Errorf("the counter is %s, want 2", got)
	}

	must(t, store.Claim(t.Context(), fencedstore.Fence{Resource: "r", ID: 2, Holder: "successor"}))
	wantCertain(t, increment(t.Context(), store, 1), fencedstore.ErrStale)
}

package redisstore

import (
	"context"
	"errors"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/reusetest"
)

type keyReporter struct {
	*redis.Client

	keys chan any
}

func (c keyReporter) Pipelined(_ context.Context, fn func(redis.Pipeliner) error) ([]redis.Cmder, error) {
	p := c.Pipeline()
	err := fn(p)
	c.keys <- p.Cmds()[0].Args()[3]
	return nil, errors.Join(err, context.Canceled)
}

type endsOnWait struct {
	context.Context

	cancel context.CancelFunc
}

func (c endsOnWait) Done() <-chan struct{} {
	c.cancel()
	return c.Context.Done()
}

func TestCallerMayReuseThePrefixAndTheFenceOfACanceledClaim(t *testing.T) {
	t.Parallel()
	client := keyReporter{redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).DirectAddr()}), make(chan any, 1)}
	var buf testenv.Buffer
	s := open(t, client, buf.Lend("tenant:"))
	want := s.markKey("r")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := s.Claim(endsOnWait{ctx, cancel}, reusetest.LendFence(&buf, fence(1)))
	buf.Overwrite()
	wantErr(t, err, context.Canceled)
	if got := <-client.keys; got != want {
		t.Errorf("got a claim of %q, want %q", got, want)
	}
}

func TestInvalidPrefixIsRefusedWithoutACopy(t *testing.T) {
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).DirectAddr()})
	defer func() { _ = rdb.Close() }()
	opts := &Options{Prefix: "{" + testenv.Oversized()}
	testenv.WantRefusalWithoutCopy(t, "New", fencedstore.ErrInvalidArgument, func() error {
		_, err := New(rdb, opts)
		return err
	})
}

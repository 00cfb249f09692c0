package redisstore

import (
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestMessageKeepsTheCountersOfClaim(t *testing.T) {
	t.Parallel()
	want := redis.XMessage{ID: "1-1", Values: map[string]any{"f": "v"}, MillisElapsedFromDelivery: 70, DeliveredCount: 3}
	var d decoder
	got := d.message([]any{"1-1", []any{"f", "v"}, int64(70), int64(3)})
	if d.err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, d.err, want)
	}
}

func TestXReadGroupClaimsIdleMessages(t *testing.T) {
	t.Parallel()
	server, ctx := testenv.NewRedis(t), t.Context()
	s := claimed(t, server)
	read := func(stream string) []any {
		server.Do(t, "XADD", stream, "1-1", "f", "v")
		server.Do(t, "XGROUP", "CREATE", stream, "g", "$")
		server.Do(t, "XCLAIM", stream, "g", "gone", "0", "1-1", "FORCE", "IDLE", "7200000", "RETRYCOUNT", "3")
		return []any{"xreadgroup", "group", "g", "c", "claim", 1000, "streams", stream, ">"}
	}
	plainErr := s.client.Do(ctx, read("plain")...).Err()
	cmd := redis.NewXStreamSliceCmd(ctx, read("fenced")...)
	err := s.Pipelined(ctx, fence(1), func(p redis.Pipeliner) error { return p.Process(ctx, cmd) })
	if redis.HasErrorPrefix(plainErr, "syntax error") { // XREADGROUP has no CLAIM option here
		wantErr(t, err, ErrCommand)
		return
	}
	wantErr(t, errors.Join(plainErr, err, cmd.Err()), nil)
	got := cmd.Val()[0].Messages[0]
	if got.ID != "1-1" || got.Values["f"] != "v" {
		t.Errorf("got %+v, want the idle message", got)
	}
	if got.DeliveredCount != 3 || got.MillisElapsedFromDelivery < time.Hour.Milliseconds() {
		t.Errorf("got %+v, want 3 deliveries, the last one over an hour ago", got)
	}
}

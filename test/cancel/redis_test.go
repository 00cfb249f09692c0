package cancel_test

import (
	"context"
	"testing"
)

func TestRedisWriteThatIsStillLoggingInIsNotSentLater(t *testing.T) {
	t.Parallel()
	w := onRedis(t, false)
	w.warmUp(t)
	r := w.try(t, func(held context.Context, key string) (context.Context, context.CancelFunc) {
		w.proxy.Reset()
		hold()
		limit, _ := w.atRequest(1, 0)
		return limit(held, key)
	})
	w.wantUnsent(t, r)
}

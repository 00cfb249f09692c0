package redisstore

import (
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestFenceThatIsSpentWhileCommandsAreQueuedWritesNothing(t *testing.T) {
	t.Parallel()
	s := claimed(t, testenv.NewRedis(t))
	ctx := fencedstore.NewContext(t.Context(), fence(1))
	wantErr(t, incr(ctx, s, fence(1), "n"), nil)
	err := s.Pipelined(ctx, fence(1), func(p redis.Pipeliner) error {
		_ = fencedstore.ReportWrite(ctx, &fencedstore.UnknownOutcomeError{Op: "write", Fence: fence(1)})
		return p.Incr(ctx, "n").Err()
	})
	wantErr(t, err, fencedstore.ErrUnknownOutcome)
	wantValue(t, s, "n", "1")
}

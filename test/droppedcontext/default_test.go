package droppedcontext_test

import (
	"context"
	"log/slog"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// This test is not parallel, because it replaces the default logger.
func TestProgramWithDefaultOptionsLogsADroppedContext(t *testing.T) {
	defer slog.SetDefault(slog.Default())
	for _, s := range []*service{newPostgresService(t), newMySQLService(t)} {
		rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).DirectAddr()})
		t.Cleanup(func() { _ = rdb.Close() })
		s.locker = closing(fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{s.store}}))(t)
		slog.SetDefault(slog.New(slog.NewTextHandler(s.log, nil)))

		want(t, s.do(t.Context(), "correct", s.write), nil)
		s.wantNoWarning(t)

		outer := t.Context()
		job := func() error { return s.write(outer) }
		want(t, s.do(outer, "ported", func(context.Context) error { return job() }), nil)
		if got := s.log.warnings(); len(got) != 1 {
			t.Errorf("%T: got %q, want one warning", s.store, got)
		}
	}
}

package droppedcontext_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

const refusalLine = "a write without the context of its lock was refused"

type programConfig struct {
	Redis, Database string
	OnMySQL         bool
}

// defaultProgram needs a process of its own. It replaces the default logger, and a process logs only
// ten refusals a minute, which other tests could use up.
var defaultProgram = testenv.Role[programConfig]{Name: "default program", Run: runDefaultProgram}

func TestProgramWithDefaultOptionsLogsADroppedContext(t *testing.T) {
	for _, s := range []*service{newPostgresService(t), newMySQLService(t)} {
		config := programConfig{Redis: testenv.NewRedis(t).DirectAddr(), Database: s.address, OnMySQL: s.pool == nil}
		want(t, defaultProgram.Start(t, config).Wait(t, time.Minute), nil)
	}
}

func openWithDefaultOptions(t *testing.T, config programConfig) *service {
	t.Helper()
	s := &service{log: &logText{}}
	if config.OnMySQL {
		s.db = closing(mysql.OpenSQL("mysql", config.Database, nil))(t)
		s.store = must(mysql.NewSQL(s.db, nil))(t)
	} else {
		s.db = closing(postgres.OpenSQL("pgx", config.Database, nil))(t)
		s.store = must(postgres.NewSQL(s.db, nil))(t)
	}
	rdb := closing(redis.NewClient(&redis.Options{Addr: config.Redis}), nil)(t)
	s.locker = closing(fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{s.store}}))(t)
	return s
}

func runDefaultProgram(t *testing.T, config programConfig, _ *testenv.Parent) {
	t.Helper()
	s := openWithDefaultOptions(t, config)
	slog.SetDefault(slog.New(slog.NewTextHandler(s.log, nil)))
	outer := t.Context()

	// The job ignores the write's error.
	unguardable := "CREATE INDEX CONCURRENTLY ON users (hash)"
	if config.OnMySQL {
		unguardable = "TRUNCATE users"
	}
	var ignored error
	want(t, s.do(outer, "maintenance", func(context.Context) error {
		ignored = exec(outer, s.db, unguardable)
		return nil
	}), nil)
	want(t, ignored, fencedstore.ErrInvalidArgument)
	s.wantHash(t, "old")
	testenv.Eventually(t, 20*time.Second, "the default logger gets the refusal", func() bool { return len(s.log.linesWith(refusalLine)) > 0 })

	want(t, s.do(outer, "ported", func(context.Context) error { return s.write(outer) }), nil)
	s.wantHash(t, "rehashed")
	want(t, s.do(outer, "correct", s.write), nil)
	s.wantNoWarning(t)

	want(t, s.do(outer, "background", func(context.Context) error { return s.writeOnAGoroutine(outer) }), nil)
	if got := s.log.warnings(); len(got) != 1 {
		t.Errorf("%T: got %q, want one warning", s.store, got)
	}
	if got := s.log.linesWith(refusalLine); len(got) != 1 || !strings.Contains(got[0], "WithoutFences") {
		t.Errorf("%T: got %q, want one refusal with its remedy", s.store, got)
	}
}

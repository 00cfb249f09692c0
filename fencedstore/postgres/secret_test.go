package postgres_test

import (
	"context"
	"database/sql"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/jackc/pgx/v5/tracelog"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// traced collects what pgx logs of every query, its parameters included.
type traced struct {
	sync.Mutex
	text strings.Builder
}

func (l *traced) Log(_ context.Context, _ tracelog.LogLevel, msg string, data map[string]any) {
	l.Lock()
	defer l.Unlock()
	asJSON, _ := json.Marshal(data["args"])
	fmt.Fprintf(&l.text, "%s %v %+v %#v %s\n", msg, data["sql"], data["args"], data["args"], asJSON)
}

func TestTracedParametersShowNoHolder(t *testing.T) {
	t.Parallel()
	url := database(t)
	for _, mode := range execModes {
		log := &traced{}
		pool := openPool(t, url, execMode(mode), func(cfg *pgxpool.Config) {
			cfg.ConnConfig.Tracer = &tracelog.TraceLog{Logger: log, LogLevel: tracelog.LogLevelTrace}
		})
		s := newStore(t, pool, nil)
		fs := []fencedstore.Fence{claimed(t, s, "a "+mode.String(), 1), claimed(t, s, "b "+mode.String(), 1)}
		for name, err := range everyGuard(t, pool, s, fs) {
			if err != nil {
				t.Errorf("%v: %s: %v", mode, name, err)
			}
		}
		for _, f := range fs {
			for line := range strings.Lines(log.text.String()) {
				if strings.Contains(line, f.Holder) || strings.Contains(line, hex.EncodeToString([]byte(f.Holder))[:32]) {
					t.Errorf("%v: a holder is in %s", mode, line)
				}
			}
		}
	}
}

// everyGuard works under fs in each way that sends a holder.
func everyGuard(t *testing.T, pool *pgxpool.Pool, s *postgres.Store, fs []fencedstore.Fence) map[string]error {
	t.Helper()
	ctx := t.Context()
	if _, err := pool.Exec(ctx, "create table if not exists r (id text primary key, v int)"); err != nil {
		t.Fatal(err)
	}
	rows, err := s.Rows(pgx.Identifier{"r"}, "id")
	if err != nil {
		t.Fatal(err)
	}
	db := stdlib.OpenDBFromPool(pool)
	defer func() { _ = db.Close() }()
	_, exec := s.Exec(ctx, fs[0], "select 1")
	errs := map[string]error{
		"Exec":         exec,
		"InTx":         s.InTx(ctx, fs[0], func(pgx.Tx) error { return nil }),
		"InTxMany":     s.InTxMany(ctx, fs, func(pgx.Tx) error { return nil }),
		"GuardSQL":     inSQL(ctx, db, func(tx *sql.Tx) error { return postgres.GuardSQL(ctx, tx, fs[0]) }),
		"GuardManySQL": inSQL(ctx, db, func(tx *sql.Tx) error { return postgres.GuardManySQL(ctx, tx, fs) }),
		"FenceRows":    postgres.FenceRows(ctx, pool, "r", nil),
	}
	_, errs["Upsert"] = rows.Upsert(ctx, fs[0], map[string]any{"v": 1}, fs[0].Resource)
	return errs
}

func inSQL(ctx context.Context, db *sql.DB, fn func(tx *sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	return fn(tx)
}

func TestLoggedEvictionShowsNoHolder(t *testing.T) {
	t.Parallel()
	f := fence("r", 2)
	var out strings.Builder
	slog.New(slog.NewJSONHandler(&out, nil)).Info("evicted", "e", postgres.Eviction{Fence: f, OlderID: 1, PIDs: []int32{7}})
	if want := `{"fence":{"resource":"r","id":2},"older_id":1,"pids":[7]}`; !strings.Contains(out.String(), want) || strings.Contains(out.String(), f.Holder) {
		t.Errorf("got %s, want %s and no holder", &out, want)
	}
}

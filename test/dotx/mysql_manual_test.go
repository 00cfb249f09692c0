package dotx_test

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// These tests run the samples of docs/mysql.md.

func TestMySQLProgramOfTheManualPaysWhollyAndOnce(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	server := testenv.SharedMySQL(t)
	s := site{dialect: onMySQL, redis: testenv.NewRedis(t), mysql: server, database: server.NewDatabase(t)}
	page, err := os.ReadFile("../../docs/mysql.md")
	must(t, err)
	_, program, _ := strings.Cut(string(page), "```go\n")
	program, _, _ = strings.Cut(program, "```")
	file := filepath.Join(t.TempDir(), "main.go")
	must(t, os.WriteFile(file, []byte(strings.Replace(program, "127.0.0.1:6379", s.redis.DirectAddr(), 1)), 0o600))
	run := func(wantOutput, wantState string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "go", "run", "-C", "../..", file)
		cmd.Env = append(cmd.Environ(), "MYSQL_DSN="+s.url())
		out, err := cmd.CombinedOutput()
		if (err == nil) != (wantOutput == "") || !strings.Contains(string(out), wantOutput) {
			t.Fatalf("got %v and the output %q, want %q", err, out, wantOutput)
		}
		if got := s.query(t, "SELECT CONCAT((SELECT COUNT(*) FROM payment), ' ', balance) FROM account"); got != wantState {
			t.Errorf("got the payments and the balance %q, want %q", got, wantState)
		}
	}
	run("", "1 30")
	run("", "1 30") // a retry
	s.query(t, "DELETE FROM payment; ALTER TABLE account ADD CONSTRAINT low CHECK (balance < 50)")
	run("low", "0 30") // the second write fails
}

func reconcile(ctx context.Context, locker *fencedlock.Locker, db *sql.DB, recalculate func(int64) int64) error {
	ctx, cancel := context.WithTimeout(ctx, time.Hour)
	defer cancel()
	return locker.Do(ctx, "account/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		var paid int64
		err := db.QueryRowContext(ctx, "SELECT COALESCE(SUM(amount), 0) FROM payment WHERE account = 7").Scan(&paid)
		if err != nil {
			return err
		}
		balance := recalculate(paid) // may be slow, because no transaction is open
		_, err = db.ExecContext(ctx, "UPDATE account SET balance = ? WHERE id = 7", balance)
		return err // a late holder writes nothing, and Do returns ErrLost or ErrStale
	})
}

func TestMySQLSampleOfDoWritesNothingAfterATakeover(t *testing.T) {
	t.Parallel()
	s := mysqlPlain.newSite(t)
	s.query(t, "INSERT INTO account VALUES (7, 0); CREATE TABLE payment (account int, amount int); INSERT INTO payment VALUES (7, 30)")
	older, newer := s.openSQL(t), s.openSQL(t)
	err := reconcile(t.Context(), older.locker, older.sqlDB, func(int64) int64 {
		s.redis.Do(t, "FLUSHALL")
		must(t, reconcile(t.Context(), newer.locker, newer.sqlDB, func(paid int64) int64 { return paid + 1 }))
		return 0
	})
	if !errors.Is(err, fencedstore.ErrStale) && !errors.Is(err, fencedlock.ErrLost) {
		t.Errorf("got %v, want ErrStale or ErrLost", err)
	}
	if got := s.query(t, "SELECT balance FROM account WHERE id = 7"); got != "31" {
		t.Errorf("the balance is %s, want 31", got)
	}
}

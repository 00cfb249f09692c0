package manual_test

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql" // for testenv.MySQLDatabase

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

// This file has the first samples of the README and of docs/locks.md, and runs the README's program.

func pay(ctx context.Context, locker *fencedlock.Locker, store fencedstore.TxStore[*sql.Tx], key string) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second) // limits the wait and the work
	defer cancel()
	return fencedlock.DoTx(ctx, locker, store, []string{"account/7"}, nil, func(ctx context.Context, tx *sql.Tx) error {
		accounts := &Accounts{db: tx} // your repository, or sqlc's New(tx)
		if paid, err := accounts.HasPayment(ctx, key); paid || err != nil {
			return err // a retry with the same key pays nothing
		}
		if err := accounts.AddPayment(ctx, key, 7, 30); err != nil {
			return err
		}
		return accounts.Debit(ctx, 7, 30)
	})
}

func reconcile(ctx context.Context, locker *fencedlock.Locker, db *sql.DB, recalculate func(payments int64) int64) error {
	ctx, cancel := context.WithTimeout(ctx, time.Hour)
	defer cancel()
	accounts := &Accounts{db: db} // db is a wrapped handle, as from postgres.OpenSQL
	return locker.Do(ctx, "account/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		payments, err := accounts.Payments(ctx, 7) // pass this ctx to every query: it carries the fence
		if err != nil {
			return err
		}
		balance := recalculate(payments) // may be slow, because no transaction is open
		// After a takeover, this writes nothing, and Do returns ErrLost or ErrStale.
		return accounts.SetBalance(ctx, 7, balance)
	})
}

// Accounts is the reader's repository, which knows nothing of fenced.
type Accounts struct {
	db interface {
		QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
		ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	}
}

func (a *Accounts) HasPayment(ctx context.Context, key string) (paid bool, err error) {
	err = a.db.QueryRowContext(ctx, "SELECT EXISTS (SELECT FROM payment WHERE key = $1)", key).Scan(&paid)
	return paid, err
}

func (a *Accounts) AddPayment(ctx context.Context, key string, account, amount int64) error {
	_, err := a.db.ExecContext(ctx, "INSERT INTO payment VALUES ($1, $2, $3)", key, account, amount)
	return err
}

func (a *Accounts) Debit(ctx context.Context, account, amount int64) error {
	_, err := a.db.ExecContext(ctx, "UPDATE account SET balance = balance - $2 WHERE id = $1", account, amount)
	return err
}

func (a *Accounts) Payments(ctx context.Context, account int64) (sum int64, err error) {
	err = a.db.QueryRowContext(ctx, "SELECT coalesce(sum(amount), 0) FROM payment WHERE account = $1", account).Scan(&sum)
	return sum, err
}

func (a *Accounts) SetBalance(ctx context.Context, account, balance int64) error {
	_, err := a.db.ExecContext(ctx, "UPDATE account SET balance = $2 WHERE id = $1", account, balance)
	return err
}

// newBankWithPayments returns a bank whose balances cannot fall below 50.
func newBankWithPayments(t *testing.T) bank {
	t.Helper()
	b := newBank(t)
	_, err := b.pool.Exec(t.Context(), `CREATE TABLE payment (key text PRIMARY KEY, account int, amount int);
		ALTER TABLE account ADD CHECK (balance >= 50)`)
	must(t, err)
	return b
}

func (b bank) wantPayments(t *testing.T, want int64) {
	t.Helper()
	got, err := (&Accounts{db: b.db}).Payments(t.Context(), 7)
	must(t, err)
	if got != want {
		t.Errorf("got payments of %d, want %d", got, want)
	}
}

// overtake takes the lock of account 7 from its holder, and lets a successor claim it.
func (b bank) overtake(t *testing.T) {
	t.Helper()
	must(t, b.rdb.Del(t.Context(), "fenced:{account/7}:lock").Err())
	successor, err := fencedlock.New(b.rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{b.store}})
	must(t, err)
	defer func() { _ = successor.Close() }()
	must(t, successor.TryDo(t.Context(), "account/7", nil, func(context.Context, fencedstore.Fence) error { return nil }))
}

func TestPaymentIsWholeAndSafeToRepeat(t *testing.T) {
	t.Parallel()
	b := newBankWithPayments(t)
	for range 2 {
		must(t, pay(t.Context(), b.locker, b.store, "first"))
	}
	if err := pay(t.Context(), b.locker, b.store, "second"); err == nil {
		t.Error("got no error, want that the second write breaks the constraint")
	}
	b.wantPayments(t, 30)
	b.wantBalances(t, "70 100")
}

func TestOneStoreGuardsEveryWrappedHandleOnItsDatabase(t *testing.T) {
	t.Parallel()
	b := newBankWithPayments(t)
	other, err := fencedpg.OpenSQL("pgx", b.url, nil)
	must(t, err)
	defer func() { _ = other.Close() }()
	for _, db := range []*sql.DB{b.db, other} {
		must(t, reconcile(t.Context(), b.locker, db, func(int64) int64 { return 90 }))
		err := reconcile(t.Context(), b.locker, db, func(int64) int64 {
			b.overtake(t)
			return 80
		})
		if !errors.Is(err, fencedstore.ErrStale) {
			t.Errorf("got %v, want ErrStale", err)
		}
		b.wantBalances(t, "90 100")
	}
}

func TestWriteBesideTheTransactionIsRefusedOrSurvives(t *testing.T) {
	t.Parallel()
	b := newBankWithPayments(t)
	const insert = "INSERT INTO payment VALUES ('beside', 7, 30)"
	err := fencedlock.DoTx(t.Context(), b.locker, b.store, []string{"account/7"}, nil, func(ctx context.Context, _ *sql.Tx) error {
		_, err := b.pool.Exec(ctx, insert)
		must(t, err)
		_, err = b.db.ExecContext(ctx, payOne)
		return err
	})
	if !errors.Is(err, fencedstore.ErrInvalidArgument) {
		t.Errorf("the wrapped handle got %v, want ErrInvalidArgument", err)
	}
	b.wantPayments(t, 30)
	b.wantBalances(t, "100 100")
}

func TestNameThatIsTooLongIsAnInvalidArgument(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	names := []string{strings.Repeat("7", 513)}
	err := fencedlock.DoTx(t.Context(), b.locker, b.store, names, nil, func(context.Context, *sql.Tx) error { return nil })
	if !errors.Is(err, fencedstore.ErrInvalidArgument) {
		t.Errorf("got %v, want ErrInvalidArgument", err)
	}
}

// readmeBlock returns the README's first code block that begins with start.
func readmeBlock(t *testing.T, start string) string {
	t.Helper()
	page, err := os.ReadFile("../../README.md")
	must(t, err)
	for _, m := range regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.HasPrefix(m[1], start) {
			return m[1]
		}
	}
	t.Fatalf("the README has no block that begins with %q", start)
	return ""
}

func replaceOnce(t *testing.T, program, from, to string) string {
	t.Helper()
	if n := strings.Count(program, from); n != 1 {
		t.Fatalf("the program has %q %d times, want once", from, n)
	}
	return strings.Replace(program, from, to, 1)
}

// forMySQL applies the README's changes for MySQL to its program.
func forMySQL(t *testing.T, program string) string {
	t.Helper()
	change := regexp.MustCompile(`(?m)^-(.*\n)(?:\+(.*\n))?`)
	for _, m := range change.FindAllStringSubmatch(readmeBlock(t, "-\t"), -1) {
		program = replaceOnce(t, program, m[1], m[2])
	}
	return strings.ReplaceAll(program, "$1", "?")
}

// wantReadmeOutput runs program on a Redis of its own, and compares its output with the README's.
func wantReadmeOutput(t *testing.T, program string) {
	t.Helper()
	program = replaceOnce(t, program, "127.0.0.1:6379", testenv.NewRedis(t).Addr())
	file := filepath.Join(t.TempDir(), "main.go")
	must(t, os.WriteFile(file, []byte(program), 0o600))
	_, shown, _ := strings.Cut(readmeBlock(t, "go mod tidy && go run"), "\n")
	want := strings.ReplaceAll(shown, "# ", "")
	out, err := exec.CommandContext(t.Context(), "go", "run", "-C", "../..", file).CombinedOutput()
	if err != nil || !strings.HasSuffix(string(out), want) {
		t.Errorf("got %v and:\n%swant:\n%s", err, out, want)
	}
}

func TestProgramOfTheReadmeOnPostgres(t *testing.T) {
	t.Parallel()
	server := testenv.SharedPostgres(t)
	url := server.DirectURL(server.NewDatabase(t))
	wantReadmeOutput(t, replaceOnce(t, readmeBlock(t, "package main"), "postgres://postgres@127.0.0.1:5432/postgres", url))
}

func TestProgramOfTheReadmeOnMySQL(t *testing.T) {
	t.Parallel()
	program := forMySQL(t, readmeBlock(t, "package main"))
	wantReadmeOutput(t, replaceOnce(t, program, "USER:PASSWORD@tcp(HOST:3306)/DATABASE", testenv.MySQLDatabase(t)))
}

package drivers_test

import (
	"context"
	"database/sql"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"
	"github.com/jmoiron/sqlx"
	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/pgdialect"
	bunpg "github.com/uptrace/bun/driver/pgdriver"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/test/drivers/ent"
	"github.com/fenced-go/fenced/test/drivers/sqlc/stddb"
)

// These tests open SQL libraries, such as sqlx and GORM, the way our docs recommend. Each library
// must behave as it does without fenced.

// Each inline code recipe in docs/orms.md must appear in a test.
// TestDocumentedCodeIsWhatRuns checks only code blocks.
func TestDocumentedRecipesAreWhatRuns(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("recipes*_test.go")
	check(t, err)
	var tests strings.Builder
	for _, name := range files {
		tests.WriteString(read(t, name))
	}
	recipe := regexp.MustCompile("`((?:&?(?:sqlx|gorm|bun|ent)\\.\\w+[({]|g[ .][^`]*=)[^`]*)`")
	found := recipe.FindAllStringSubmatch(read(t, "../../docs/orms.md"), -1)
	if len(found) == 0 {
		t.Error("docs/orms.md has no recipe")
	}
	for _, m := range found {
		if !strings.Contains(tests.String(), m[1]) {
			t.Errorf("no test runs %s", m[1])
		}
	}
}

// transcript records a program's results, one line per step.
type transcript []string

// note adds a step. The error's type is part of the line, because programs branch on it.
func (s *transcript) note(step string, err error, values ...any) {
	*s = append(*s, fmt.Sprintf("%s: %v, %T %v", step, values, err, err))
}

func (s *transcript) wantSame(t *testing.T, usual transcript) {
	t.Helper()
	if !slices.Equal(*s, usual) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(*s, "\n"), strings.Join(usual, "\n"))
	}
}

// wantParts checks that the transcript contains each part. Otherwise two equally broken runs would
// pass the comparison.
func (s *transcript) wantParts(t *testing.T, parts ...string) {
	t.Helper()
	all := strings.Join(*s, "\n")
	for _, part := range parts {
		if !strings.Contains(all, part) {
			t.Errorf("got\n%s\nwant %q in it", all, part)
		}
	}
}

// comparison holds a test program, and two ways to open the library L that it uses.
type comparison[L any] struct {
	usual   func(t *testing.T, url string) L
	recipe  func(t *testing.T, url string) (L, *sql.DB)
	program func(ctx context.Context, library L) transcript
	want    []string // substrings that the reference transcript must contain
}

// run checks that c.program gives the same results with c.recipe as with c.usual.
func (c comparison[L]) run(t *testing.T) {
	t.Helper()
	usual := c.program(t.Context(), c.usual(t, eventDatabase(t)))
	usual.wantParts(t, c.want...)
	t.Run("outside a lock", func(t *testing.T) {
		library, _ := c.recipe(t, eventDatabase(t))
		got := c.program(t.Context(), library)
		got.wantSame(t, usual)
	})
	t.Run("inside a lock", func(t *testing.T) {
		library, db := c.recipe(t, eventDatabase(t))
		// Protect the table, so that any write that the recipe leaves unguarded fails.
		check(t, errorOf(db.ExecContext(t.Context(), "SELECT fencedstore.protect('account', 'account/7')")))
		store, err := fencedpg.NewSQL(db, nil)
		check(t, err)
		locker := locktest.Start(t).Locker(t, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
		check(t, locker.Do(t.Context(), "account/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
			got := c.program(ctx, library)
			got.wantSame(t, usual)
			return nil
		}))
	})
}

type Event struct {
	ID    int64
	Wall  time.Time `gorm:"type:timestamp"`
	Zoned time.Time
}

var noon = time.Date(2030, time.June, 1, 12, 0, 0, 0, time.FixedZone("CST", 8*60*60))

func eventDatabase(t *testing.T) string {
	t.Helper()
	url := database(t)
	pool := openPool(t, url)
	defer pool.Close()
	check(t, errorOf(pool.Exec(t.Context(), "CREATE TABLE events (id bigserial PRIMARY KEY, wall timestamp, zoned timestamptz)")))
	return url
}

func withParam(url, param string) string {
	if param == "" {
		return url
	}
	return url + "&" + param
}

const shanghai = "TimeZone=Asia/Shanghai"

func openWrapped(t *testing.T, driver, url string) *sql.DB {
	t.Helper()
	db, err := fencedpg.OpenSQL(driver, url, nil)
	check(t, err)
	closeAtEnd(t, db)
	return db
}

func closeAtEnd(t *testing.T, handle interface{ Close() error }) {
	t.Helper()
	t.Cleanup(func() { _ = handle.Close() })
}

func forDrivers(t *testing.T, test func(t *testing.T, driver string)) {
	t.Helper()
	for _, driver := range []string{"pgx", "postgres"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			test(t, driver)
		})
	}
}

// runSQLX runs queries that depend on sqlx's driver name and mapper.
func runSQLX(ctx context.Context, x sqlx.ExtContext) (seen transcript) {
	const insert = "INSERT INTO events (id, wall, zoned) VALUES (:id, :wall, :zoned)"
	seen.note("named", errorOf(sqlx.NamedExecContext(ctx, x, insert, Event{1, noon, noon})))
	var event Event
	err := sqlx.GetContext(ctx, x, &event, x.Rebind("SELECT * FROM events WHERE id = ?"), 1)
	seen.note("get", err, event)
	seen.note("pay", errorOf(x.ExecContext(ctx, x.Rebind("UPDATE account SET balance = balance - ?"), 1)))
	var accounts []Account
	err = sqlx.SelectContext(ctx, x, &accounts, "SELECT * FROM account")
	seen.note("select", err, accounts)
	seen.note("duplicate", errorOf(sqlx.NamedExecContext(ctx, x, insert, Event{1, noon, noon})))
	return seen
}

func TestRecipeForSQLXChangesNothing(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		t.Helper()
		comparison[sqlx.ExtContext]{
			usual: func(t *testing.T, url string) sqlx.ExtContext {
				t.Helper()
				x, err := sqlx.ConnectContext(t.Context(), driver, withParam(url, shanghai))
				check(t, err)
				closeAtEnd(t, x)
				return x
			},
			recipe: func(t *testing.T, url string) (sqlx.ExtContext, *sql.DB) {
				t.Helper()
				db := openWrapped(t, driver, withParam(url, shanghai))
				return sqlx.NewDb(db, "postgres"), db
			},
			program: runSQLX,
			want:    []string{"get: [{1 2030-06-01 12:00:00", "select: [[{7 99}]]", "duplicate key"},
		}.run(t)
	})
}

func TestPingFindsAMissingDatabaseAsSQLXConnectDoes(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		t.Helper()
		url := withParam(database(t), "dbname=missing")
		var usual, got transcript
		usual.note("connect", errorOf(sqlx.ConnectContext(t.Context(), driver, url)))
		usual.wantParts(t, `"missing" does not exist`)
		db := openWrapped(t, driver, url)
		got.note("connect", db.Ping()) //nolint:noctx // as in the manual
		got.wantSame(t, usual)
	})
}

func runBun(ctx context.Context, b *bun.DB) (seen transcript) {
	seen.note("insert", errorOf(b.NewInsert().Model(&Event{1, noon, noon}).Exec(ctx)))
	var event Event
	err := b.NewSelect().Model(&event).Scan(ctx)
	seen.note("select", err, event)
	seen.note("pay", b.RunInTx(ctx, nil, func(ctx context.Context, tx bun.Tx) error { return payBun(ctx, tx, 1) }))
	seen.note("duplicate", errorOf(b.NewInsert().Model(&event).Exec(ctx)))
	return seen
}

// runBunOnPostgres also reads an option of the connector.
func runBunOnPostgres(ctx context.Context, b *bun.DB) transcript {
	seen := runBun(ctx, b)
	var name string
	err := b.NewRaw("SHOW application_name").Scan(ctx, &name)
	seen.note("option", err, name)
	return seen
}

func TestRecipeForBunChangesNothing(t *testing.T) {
	t.Parallel()
	connector := func(url string) *bunpg.Connector {
		return bunpg.NewConnector(bunpg.WithDSN(withParam(url, shanghai)), bunpg.WithApplicationName("shop"))
	}
	comparison[*bun.DB]{
		usual: func(t *testing.T, url string) *bun.DB {
			t.Helper()
			db := sql.OpenDB(connector(url))
			closeAtEnd(t, db)
			return bun.NewDB(db, pgdialect.New())
		},
		recipe: func(t *testing.T, url string) (*bun.DB, *sql.DB) {
			t.Helper()
			wrapped, err := fencedpg.NewConnector(connector(url), nil)
			check(t, err)
			db := sql.OpenDB(wrapped)
			closeAtEnd(t, db)
			return bun.NewDB(db, pgdialect.New()), db
		},
		program: runBunOnPostgres,
		want:    []string{"select: [{1 2030-06-01", "pay: [], <nil>", "option: [shop]", "duplicate key"},
	}.run(t)
}

func runEnt(ctx context.Context, client *ent.Client) (seen transcript) {
	seen.note("migrate", client.Schema.Create(ctx))
	account, err := client.Account.UpdateOneID(7).AddBalance(-1).Save(ctx)
	seen.note("pay", err, account)
	seen.note("missing", errorOf(client.Account.Get(ctx, 8)))
	seen.note("duplicate", client.Account.Create().SetID(7).SetBalance(0).Exec(ctx))
	return seen
}

func TestRecipeForEntChangesNothing(t *testing.T) {
	t.Parallel()
	forEnt := func(t *testing.T, url string) string {
		t.Helper()
		const identity = "ALTER TABLE account ALTER id ADD GENERATED BY DEFAULT AS IDENTITY" // ent's migration expects it
		check(t, errorOf(openPool(t, url).Exec(t.Context(), identity)))
		return url
	}
	comparison[*ent.Client]{
		usual: func(t *testing.T, url string) *ent.Client {
			t.Helper()
			client, err := ent.Open(dialect.Postgres, forEnt(t, url))
			check(t, err)
			closeAtEnd(t, client)
			return client
		},
		recipe: func(t *testing.T, url string) (*ent.Client, *sql.DB) {
			t.Helper()
			db := openWrapped(t, "postgres", forEnt(t, url))
			return ent.NewClient(ent.Driver(entsql.OpenDB(dialect.Postgres, db))), db
		},
		program: runEnt,
		want:    []string{"migrate: [], <nil>", "balance=99", "*ent.NotFoundError", "*ent.ConstraintError"},
	}.run(t)
}

func runSqlc(ctx context.Context, q *stddb.Queries) (seen transcript) {
	changed, err := q.Withdraw(ctx, stddb.WithdrawParams{ID: 7, Amount: 1})
	seen.note("pay", err, changed)
	balance, err := q.Balance(ctx, 7)
	seen.note("balance", err, balance)
	seen.note("missing", errorOf(q.Balance(ctx, 8)))
	return seen
}

func TestRecipeForSqlcChangesNothing(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		t.Helper()
		comparison[*stddb.Queries]{
			usual: func(t *testing.T, url string) *stddb.Queries {
				t.Helper()
				return stddb.New(openSQL(t, driver, url))
			},
			recipe: func(t *testing.T, url string) (*stddb.Queries, *sql.DB) {
				t.Helper()
				db := openWrapped(t, driver, url)
				return stddb.New(db), db
			},
			program: runSqlc,
			want:    []string{"balance: [99]", "no rows"},
		}.run(t)
	})
}

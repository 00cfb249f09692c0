package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/migrate"
)

// testSchemas runs without superusers, who bypass row-level security and can evict everyone.
func (f *fleet) testSchemas(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, name := range bankShards {
		createTemplate(t, f.servers[name])
	}
	t.Run("row-level security", f.testRowSecurity)
	t.Run("unlisted tables", f.testUnlistedTables)
	t.Run("partitions", f.testPartitions)
	t.Run("values", f.testValues)
	t.Run("settings stay out of the pool", f.testLocalSettings)
	t.Run("ranges of IDs", f.testRangesOfIDs)
	t.Run("eviction of the mover", f.testEvictedMover)
}

var bankShards = []string{"A", "B"}

// createTemplate creates the roles bank_owner and mover, and the database that newBank copies.
func createTemplate(t *testing.T, server *testenv.Postgres) {
	t.Helper()
	server.Do(t, "postgres", "CREATE ROLE bank_owner LOGIN PASSWORD 'secret'; CREATE ROLE mover LOGIN PASSWORD 'secret'")
	server.Do(t, "postgres", "CREATE DATABASE bank OWNER bank_owner")
	pool := newPool(t, urlAs(t, server, "bank", "bank_owner"), new(atomic.Int64))
	defer pool.Close()
	db := stdlib.OpenDBFromPool(pool)
	_, err := migrate.Up(t.Context(), db)
	check(t, errors.Join(err, db.Close()))
	_, err = pool.Exec(t.Context(), `GRANT USAGE ON SCHEMA fencedstore TO mover;
		GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA fencedstore TO mover;
		ALTER DEFAULT PRIVILEGES GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES TO mover`)
	check(t, err)
	execFile(t, pool, "shard.sql")
}

func urlAs(t *testing.T, server *testenv.Postgres, database, role string) string {
	t.Helper()
	address, err := url.Parse(server.DirectURL(database))
	check(t, err)
	address.User = url.UserPassword(role, "secret")
	return address.String()
}

// bank is a fleet with new databases for the shards A and B, whose schema a test may change.
// Its jobs run as bank_owner.
type bank struct {
	*fleet
	database string
	tenant   string   // lives on A, with a balance of 100
	mover    *replica // runs as the role mover, and connects at its first call
}

func (f *fleet) newBank(t *testing.T) *bank {
	t.Helper()
	f.tenants++
	b := &bank{database: fmt.Sprint("bank", f.tenants), tenant: fmt.Sprint("tenant", f.tenants)}
	for _, name := range bankShards {
		f.servers[name].Do(t, "postgres", "CREATE DATABASE "+b.database+" TEMPLATE bank OWNER bank_owner")
	}
	as := func(role string) *fleet {
		urls := map[string]string{}
		for _, name := range bankShards {
			urls[name] = urlAs(t, f.servers[name], b.database, role)
		}
		return &fleet{redis: f.redis, directory: f.directory, servers: f.servers, urls: urls}
	}
	b.fleet = as("bank_owner")
	b.healthy = b.newReplica(t)
	b.mover = as("mover").newReplica(t)
	check(t, b.healthy.add(t.Context(), b.tenant, "A"))
	check(t, b.healthy.deposit(t.Context(), b.tenant, "opening", 100))
	return b
}

// alter runs statements on some shards, as bank_owner.
func (b *bank) alter(t *testing.T, statements string, shards ...string) {
	t.Helper()
	for _, name := range shards {
		_, err := b.healthy.pools[name].Exec(t.Context(), statements)
		check(t, err)
	}
}

// admin runs statements on a shard as a superuser, and returns the rows of the last statement.
func (b *bank) admin(t *testing.T, shard, statements string) string {
	t.Helper()
	return fmt.Sprint(b.servers[shard].Do(t, b.database, statements))
}

func (b *bank) wantRows(t *testing.T, shard, query, want string) {
	t.Helper()
	if got := b.admin(t, shard, query); got != want {
		t.Errorf("%s on %s gives %s, want %s", query, shard, got, want)
	}
}

// leaveCopyOnB moves the tenant to B and back.
func (b *bank) leaveCopyOnB(t *testing.T) {
	t.Helper()
	check(t, b.mover.move(t.Context(), b.tenant, "B"))
	check(t, b.mover.move(t.Context(), b.tenant, "A"))
}

// wantRefusal checks that an error names the shard and the table.
func wantRefusal(t *testing.T, got, want error, shard, table string) {
	t.Helper()
	wantError(t, got, want)
	if !strings.Contains(got.Error(), "shard "+shard) || !strings.Contains(got.Error(), table) {
		t.Errorf("got %q, want the names of shard %s and table %s", got, shard, table)
	}
}

// printed returns the lines of the page that begin with prefix.
func printed(t *testing.T, prefix string, want int) []string {
	t.Helper()
	page, err := os.ReadFile("README.md")
	check(t, err)
	lines := regexp.MustCompile("(?m)^"+regexp.QuoteMeta(prefix)+".*").FindAllString(string(page), -1)
	if len(lines) != want {
		t.Fatalf("the page has %d lines that begin with %q, want %d", len(lines), prefix, want)
	}
	return lines
}

func hideRows(table string) string {
	return fmt.Sprintf(`ALTER TABLE %[1]s ENABLE ROW LEVEL SECURITY;
		CREATE POLICY own ON %[1]s USING (tenant = current_setting('app.tenant', true))`, table)
}

func (f *fleet) testRowSecurity(t *testing.T) {
	// The mover can read this table, but its UPDATE would find no row.
	const readOnlyPlacement = `ALTER TABLE placement ENABLE ROW LEVEL SECURITY;
		CREATE POLICY everyone ON placement FOR SELECT USING (true)`
	for name, c := range map[string]struct{ shard, table, change string }{
		"on the old shard": {"A", "payment", hideRows("payment")},
		"on the new shard": {"B", "payment", hideRows("payment")},
		"on placement":     {"A", "placement", readOnlyPlacement},
	} {
		t.Run(name, func(t *testing.T) {
			b := f.newBank(t)
			b.leaveCopyOnB(t)
			b.alter(t, c.change, c.shard)
			wantRefusal(t, b.mover.move(t.Context(), b.tenant, "B"), errRowSecurity, c.shard, c.table)
			b.wantBooks(t, b.tenant, books{shard: "A", balance: 100})
			b.wantRows(t, "B", "SELECT balance FROM account", "[[100]]")
		})
	}
	t.Run("in a purge", func(t *testing.T) {
		b := f.newBank(t)
		b.leaveCopyOnB(t)
		b.alter(t, hideRows("account"), "B")
		wantRefusal(t, b.mover.purge(t.Context(), b.tenant, "B"), errRowSecurity, "B", "account")
		b.wantRows(t, "B", "SELECT amount FROM payment", "[[100]]")
	})
	t.Run("enabled during the move", func(t *testing.T) {
		b := f.newBank(t)
		var enabled bool
		ctx := beforeEachStep(t.Context(), func() {
			if !enabled && b.admin(t, "B", "SELECT count(*) FROM account") == "[[1]]" {
				enabled = true
				b.alter(t, hideRows("payment"), "A")
			}
		})
		if err := b.mover.move(ctx, b.tenant, "B"); err == nil {
			t.Error("the move has succeeded")
		}
		b.wantBooks(t, b.tenant, books{shard: "A", balance: 100})
	})
	t.Run("with BYPASSRLS", func(t *testing.T) {
		b := f.newBank(t)
		b.alter(t, hideRows("payment"), "A", "B")
		for _, name := range bankShards {
			b.admin(t, name, "ALTER ROLE mover BYPASSRLS")
			t.Cleanup(func() { b.admin(t, name, "ALTER ROLE mover NOBYPASSRLS") })
		}
		check(t, b.mover.move(t.Context(), b.tenant, "B"))
		check(t, b.mover.purge(t.Context(), b.tenant, "A"))
		b.wantBooks(t, b.tenant, books{shard: "B", balance: 100})
		b.wantRows(t, "A", "SELECT count(*) FROM payment", "[[0]]")
	})
}

// partitionInvoices gives invoice two levels of partitions, and a foreign key.
const partitionInvoices = `DROP TABLE invoice;
	CREATE TABLE invoice (tenant text REFERENCES account ON DELETE CASCADE, day date, PRIMARY KEY (tenant, day))
		PARTITION BY RANGE (day);
	CREATE TABLE invoice_any PARTITION OF invoice DEFAULT PARTITION BY LIST (tenant);
	CREATE TABLE invoice_leaf PARTITION OF invoice_any DEFAULT;`

func (f *fleet) testUnlistedTables(t *testing.T) {
	for name, c := range map[string]struct{ table, change string }{
		"cascade":   {"note", "CREATE TABLE note (tenant text REFERENCES account ON DELETE CASCADE)"},
		"set null":  {"note", "CREATE TABLE note (author text REFERENCES account ON DELETE SET NULL)"},
		"no action": {"note", "CREATE TABLE note (tenant text REFERENCES account)"},
		"heir":      {"note", "CREATE TABLE note (remark text) INHERITS (payment)"},
		"a listed name in another schema": {
			"archive.payment",
			"CREATE SCHEMA archive; CREATE TABLE archive.payment (tenant text REFERENCES account ON DELETE CASCADE)",
		},
		"a reference to a partition": {
			"note",
			partitionInvoices + "CREATE TABLE note (tenant text, day date, FOREIGN KEY (tenant, day) REFERENCES invoice_leaf ON DELETE CASCADE)",
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := f.newBank(t)
			b.leaveCopyOnB(t)
			b.alter(t, c.change, "B")
			wantRefusal(t, b.mover.purge(t.Context(), b.tenant, "B"), errUnlistedTable, "B", c.table)
			wantRefusal(t, b.mover.move(t.Context(), b.tenant, "B"), errUnlistedTable, "B", c.table)
			b.alter(t, c.change, "A")
			wantRefusal(t, b.mover.move(t.Context(), b.tenant, "B"), errUnlistedTable, "A", c.table)
			b.wantBooks(t, b.tenant, books{shard: "A", balance: 100})
			b.wantRows(t, "B", "SELECT balance FROM account", "[[100]]")
		})
	}
}

func (f *fleet) testPartitions(t *testing.T) {
	b := f.newBank(t)
	b.alter(t, partitionInvoices, "A", "B")
	// A shared table is no reason to refuse, even if it has a tenant column or a listed table references it.
	b.alter(t, `CREATE TABLE outbox (tenant text);
		CREATE TABLE currency (code text PRIMARY KEY);
		ALTER TABLE payment ADD currency text REFERENCES currency`, "A", "B")
	check(t, b.healthy.bill(t.Context(), b.tenant))
	check(t, b.mover.move(t.Context(), b.tenant, "B"))
	check(t, b.mover.purge(t.Context(), b.tenant, "A"))
	b.wantBooks(t, b.tenant, books{shard: "B", balance: 100, invoices: 1})
}

func (f *fleet) testValues(t *testing.T) {
	const fewDigits = "extra_float_digits = 0"
	for name, c := range map[string]struct {
		column     string
		settingOfA string
		settingOfB string
		want       error
	}{
		"real":      {column: "real DEFAULT 12345.67", settingOfA: fewDigits, settingOfB: fewDigits},
		"doubles":   {column: "float8[] DEFAULT '{0.30000000000000004}'", settingOfA: fewDigits, settingOfB: fewDigits},
		"identity":  {column: "bigint GENERATED ALWAYS AS IDENTITY"},
		"generated": {column: "bigint GENERATED ALWAYS AS (amount * 2) STORED"},
		"range of dates": {
			column:     "daterange DEFAULT '[2026-03-01,)'",
			settingOfA: "DateStyle = 'SQL, DMY'",
			settingOfB: "DateStyle = 'SQL, MDY'",
			want:       errCopyDiffers,
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := f.newBank(t)
			b.alter(t, `ALTER TABLE payment ADD dropped int, ADD "The value" `+c.column, "A", "B")
			b.alter(t, "ALTER TABLE payment DROP dropped", "A", "B")
			// A new identity on B would differ from the original.
			b.alter(t, `SELECT setval(pg_get_serial_sequence('payment', 'The value'), 1000)`, "B")
			for shard, setting := range map[string]string{"A": c.settingOfA, "B": c.settingOfB} {
				if setting != "" {
					b.admin(t, shard, "ALTER ROLE mover IN DATABASE "+b.database+" SET "+setting)
				}
			}
			const query = `SELECT "The value" FROM payment`
			original := b.admin(t, "A", query)
			wantError(t, b.mover.move(t.Context(), b.tenant, "B"), c.want)
			b.wantRows(t, b.books(t, b.tenant).shard, query, original)
		})
	}
}

func (f *fleet) testLocalSettings(t *testing.T) {
	b := f.newBank(t)
	b.leaveCopyOnB(t)
	check(t, b.mover.purge(t.Context(), b.tenant, "B"))
	const query = "SELECT coalesce(string_agg(name, ', '), '') FROM pg_settings WHERE source = 'session'"
	for name, pool := range b.mover.pools {
		connections := pool.AcquireAllIdle(t.Context())
		if len(connections) == 0 {
			t.Errorf("the pool of %s has no connection to check", name)
		}
		for _, conn := range connections {
			var changed string
			err := conn.QueryRow(t.Context(), query).Scan(&changed)
			conn.Release()
			if err != nil || changed != "" {
				t.Errorf("a session on %s has the settings %q and the error %v, want neither", name, changed, err)
			}
		}
	}
}

func (f *fleet) testRangesOfIDs(t *testing.T) {
	for _, column := range []string{"bigserial", "bigint GENERATED ALWAYS AS IDENTITY"} {
		t.Run(column, func(t *testing.T) {
			ctx := t.Context()
			b := f.newBank(t)
			b.alter(t, "ALTER TABLE payment ADD id "+column+" UNIQUE", "A", "B")
			for i, statement := range printed(t, "SELECT setval", 2) {
				b.alter(t, statement, bankShards[i])
			}
			neighbour := b.tenant + " neighbour"
			check(t, b.healthy.add(ctx, neighbour, "B"))
			for i, shard := range []string{"B", "A", "B"} {
				check(t, b.healthy.deposit(ctx, neighbour, fmt.Sprint(i), 1))
				check(t, b.healthy.deposit(ctx, b.tenant, fmt.Sprint(i), 1))
				check(t, b.mover.move(ctx, b.tenant, shard))
			}
			b.wantBooks(t, b.tenant, books{shard: "B", balance: 103})
			b.wantBooks(t, neighbour, books{shard: "B", balance: 3})
		})
	}
}

func (f *fleet) testEvictedMover(t *testing.T) {
	b := f.newBank(t)
	a := b.mover.shards["A"]
	depositWithin := func(limit time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		check(t, b.expire(ctx, b.tenant))
		return b.healthy.deposit(ctx, b.tenant, "key", 1)
	}
	// The mover stops while it receives rows. Its session is not idle, so no idle limit ends it.
	err := b.mover.lockTenant(t.Context(), b.tenant, a, func(ctx context.Context, _ location, _ int64) error {
		rows, err := a.db.Query(ctx, "SELECT repeat('x', 10000) FROM generate_series(1, 100000)")
		check(t, err)
		defer rows.Close()
		if !rows.Next() {
			t.Fatalf("got no row: %v", rows.Err())
		}
		if err := depositWithin(3 * time.Second); err == nil {
			t.Fatal("a job has evicted the mover without the grant")
		}
		b.admin(t, "A", printed(t, "GRANT ", 1)[0])
		check(t, depositWithin(time.Minute))
		return nil
	})
	if err != nil && !isOvertaken(err) {
		t.Errorf("the evicted mover returned %v, want nil, ErrStale or ErrLost", err)
	}
	b.wantBooks(t, b.tenant, books{shard: "A", balance: 101})
}

package release_test

import (
	"database/sql"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/triggers"
	"github.com/fenced-go/fenced/migrations/mysql/migrate"
)

// tableWrites fire every trigger of both tables. Each table keeps one row, so they can be repeated.
var tableWrites = []string{
	"UPDATE stock SET n = n + 1", "INSERT INTO stock VALUES (7, 0)", "DELETE FROM stock LIMIT 1",
	"UPDATE orders SET n = n + 1", "INSERT INTO orders VALUES (7, 0)", "DELETE FROM orders LIMIT 1",
}

// tableUser operates on the tables stock and orders, through an old version or the current code.
type tableUser interface {
	// protect makes the table stock require the lock prefix+"7". Each row of orders requires the
	// lock prefix+id.
	protect(t *testing.T, prefix string)
	unprotect(t *testing.T)
	// write runs tableWrites under f, which may be nil, and returns "accepted" or "refused" for each.
	write(t *testing.T, f *fencedstore.Fence) []string
}

type releasedTableUser struct {
	writer writer
	dsn    string
}

func (u releasedTableUser) protect(t *testing.T, prefix string) {
	t.Helper()
	u.writer.write(t, "protect-mysql", u.dsn, prefix)
}

func (u releasedTableUser) unprotect(t *testing.T) {
	t.Helper()
	u.writer.write(t, "unprotect-mysql", u.dsn)
}

func (u releasedTableUser) write(t *testing.T, f *fencedstore.Fence) []string {
	t.Helper()
	var text string
	if f != nil {
		text = f.String()
	}
	out := run(t, ".", u.writer.path, append([]string{"exec-mysql", u.dsn, text}, tableWrites...)...)
	outcomes, _, _ := strings.Cut(out, "\n")
	return strings.Fields(outcomes)
}

type todaysTableUser struct{ db *sql.DB }

func (u todaysTableUser) protect(t *testing.T, prefix string) {
	t.Helper()
	check(t, mysql.Protect(t.Context(), u.db, "stock", prefix+"7"))
	check(t, mysql.ProtectBy(t.Context(), u.db, "orders", "id", prefix))
}

func (u todaysTableUser) unprotect(t *testing.T) {
	t.Helper()
	check(t, mysql.Unprotect(t.Context(), u.db, "stock"))
	check(t, mysql.Unprotect(t.Context(), u.db, "orders"))
}

func (u todaysTableUser) write(t *testing.T, f *fencedstore.Fence) (outcomes []string) {
	t.Helper()
	ctx := t.Context()
	if f != nil {
		ctx = fencedstore.NewContext(ctx, *f)
	}
	for _, statement := range tableWrites {
		_, err := u.db.ExecContext(ctx, statement)
		if errors.Is(err, fencedstore.ErrNoFence) {
			outcomes = append(outcomes, "refused")
			continue
		}
		check(t, err)
		outcomes = append(outcomes, "accepted")
	}
	return outcomes
}

// checkTriggers checks that the current code works with an old version's triggers, and the reverse.
func checkTriggers(t *testing.T, w writer) {
	t.Helper()
	dsn := testenv.MySQLDatabase(t)
	db, err := mysql.OpenSQL("mysql", dsn, nil)
	check(t, err)
	defer func() { _ = db.Close() }()
	_, err = migrate.Up(t.Context(), db)
	check(t, err)

	old := releasedTableUser{w, dsn}
	today := todaysTableUser{db}
	t.Run("today after the release", func(t *testing.T) { checkTriggersOf(t, db, old, today) })
	t.Run("the release after today", func(t *testing.T) { checkTriggersOf(t, db, today, old) })
}

// checkTriggersOf protects tables with one version (owner). The other version (user) must be able
// to write to them, protect them anew, and unprotect them.
func checkTriggersOf(t *testing.T, db *sql.DB, owner, user tableUser) {
	t.Helper()
	for _, table := range []string{"stock", "orders"} {
		_, err := db.ExecContext(t.Context(), "CREATE TABLE "+table+" SELECT 7 AS id, 0 AS n")
		check(t, err)
	}
	defer func() {
		_, err := db.ExecContext(t.Context(), "DROP TABLE stock, orders")
		check(t, err)
	}()
	store, err := mysql.NewSQL(db, nil)
	check(t, err)
	claim := func(prefix string) *fencedstore.Fence {
		f := fencedstore.Fence{Resource: prefix + "7", ID: 1, Holder: fencedstore.NewHolder()}
		check(t, store.Claim(t.Context(), f))
		return &f
	}
	wantWrites := func(when string, f *fencedstore.Fence, want string) {
		t.Helper()
		if got := user.write(t, f); !slices.Equal(got, slices.Repeat([]string{want}, len(tableWrites))) {
			t.Errorf("%s: got %v, want all %s", when, got, want)
		}
	}
	wantListed := func(when string, want []triggers.Table) {
		t.Helper()
		if got, err := triggers.List(t.Context(), db); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got the tables %v, %v, want %v", when, got, err, want)
		}
	}
	both := []triggers.Table{{Name: "orders"}, {Name: "stock"}}
	// Both versions must encode special characters in the prefix alike.
	firstPrefix := t.Name() + `/{ü}: 100% \`
	secondPrefix := t.Name() + "/"
	first := claim(firstPrefix)
	second := claim(secondPrefix)

	owner.protect(t, firstPrefix)
	wantListed("protected", both)
	wantWrites("without a fence", nil, "refused")
	wantWrites("with another resource's fence", second, "refused")
	wantWrites("with the fence", first, "accepted")

	user.protect(t, secondPrefix)
	wantListed("protected again", both)
	wantWrites("with the former resource's fence", first, "refused")
	wantWrites("with the new resource's fence", second, "accepted")

	owner.protect(t, firstPrefix)
	user.unprotect(t)
	wantListed("unprotected", nil)
	wantWrites("unprotected", nil, "accepted")
}

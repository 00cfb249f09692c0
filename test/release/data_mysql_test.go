package release_test

import (
	"slices"
	"testing"

	_ "github.com/go-sql-driver/mysql"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/mysql/migrate"
)

func checkMySQL(t *testing.T, w writer) {
	t.Helper()
	ctx, dsn := t.Context(), testenv.MySQLDatabase(t)
	fences := w.write(t, "mysql", dsn)
	db, err := mysql.OpenSQL("mysql", dsn, nil)
	check(t, err)
	defer func() { _ = db.Close() }()
	_, err = migrate.Up(ctx, db)
	check(t, err)
	store, err := mysql.NewSQL(db, nil)
	check(t, err)
	check(t, store.Check(ctx))

	checkFloor(t, store, fences["forgotten"])
	checkMark(t, store, fences["stale stock"], fences["stock"], func(f fencedstore.Fence) error {
		_, err := db.ExecContext(fencedstore.NewContext(ctx, f), "UPDATE stock SET n = n + 1")
		return err
	})
	var n int
	if err := db.QueryRowContext(ctx, "SELECT n FROM stock").Scan(&n); err != nil || n != 9 {
		t.Errorf("got %d, %v, want the release's 7 and two accepted increments", n, err)
	}

	// The old version must be able to write to a table that the current code has protected.
	check(t, mysql.Protect(ctx, db, "stock", "protected"))
	w.write(t, "write-protected-mysql", dsn)
	if err := db.QueryRowContext(ctx, "SELECT n FROM stock").Scan(&n); err != nil || n != 10 {
		t.Errorf("got %d, %v, want only the release's guarded increment", n, err)
	}

	// The current code must be able to evict an old version's guarded transaction, which it finds
	// by its MySQL named lock.
	resource := fences["stock"].Resource
	connection := w.start(t, "guard-mysql", dsn, resource).awaitID(t)
	if got, err := store.Evict(ctx, resource); !slices.Equal(got, []int64{connection}) {
		t.Errorf("evicted %v, %v, want the release's connection %d", got, err, connection)
	}
}

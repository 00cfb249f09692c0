package migrate_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/migrate"
)

func TestWrappedHandlesMigrateLikeBareOnes(t *testing.T) {
	t.Parallel()
	fenced := fencedstore.NewContext(t.Context(), fencedstore.Fence{Resource: "job", ID: 1, Holder: fencedstore.NewHolder()})
	for name, ctx := range map[string]context.Context{"no fence": t.Context(), "a fence": fenced} {
		for _, strict := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, Strict %v", name, strict), func(t *testing.T) {
				t.Parallel()
				migrateWrapped(ctx, t, strict)
			})
		}
	}
}

func migrateWrapped(ctx context.Context, t *testing.T, strict bool) {
	t.Helper()
	db, err := postgres.OpenSQL("pgx", testenv.Database(t), &postgres.ConnectorOptions{Strict: strict})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	db.SetMaxOpenConns(1)
	all := len(sqlFiles(t))
	for _, want := range []int{all, 0} {
		if steps, err := migrate.Up(ctx, db); err != nil || len(steps) != want {
			t.Fatalf("Up: got %d steps and %v, want %d", len(steps), err, want)
		}
	}
	if steps, err := migrate.Status(ctx, db); err != nil || len(steps) != all || steps[all-1].AppliedAt.IsZero() {
		t.Errorf("Status: got %v and %v, want all applied", steps, err)
	}
	if _, err := db.ExecContext(t.Context(), "SELECT 1"); errors.Is(err, fencedstore.ErrNoFence) != strict {
		t.Errorf("a later call without a fence: got %v, want ErrNoFence: %v", err, strict)
	}
}

// preparingConnector hides the optional methods of its connections, as some driver wrappers do.
// database/sql then prepares every SQL string, so each string must be a single statement.
type preparingConnector struct{ driver.Connector }

func (c preparingConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	return struct{ driver.Conn }{conn}, err
}

func openPreparing(t *testing.T) *sql.DB {
	t.Helper()
	address := testenv.Database(t)
	mustUp(t, address)
	config, err := pgx.ParseConfig(address)
	if err != nil {
		t.Fatal(err)
	}
	db := sql.OpenDB(preparingConnector{stdlib.GetConnector(*config)})
	t.Cleanup(func() { _ = db.Close() })
	return db
}

func TestInstalledVersionsAreRecordedWithPreparedStatements(t *testing.T) {
	t.Parallel()
	db := openPreparing(t)
	if _, err := db.ExecContext(t.Context(), "DELETE FROM fencedstore.goose_version"); err != nil {
		t.Fatal(err)
	}
	if steps, err := migrate.Up(t.Context(), db); err != nil || len(steps) != 0 {
		t.Errorf("got %v and %v, want no step and no error", steps, err)
	}
}

// Up must be able to refill an empty version table inside an open transaction. Test drivers such as
// go-txdb run all statements in one transaction.
func TestInstalledVersionsAreRecordedInsideATransaction(t *testing.T) {
	t.Parallel()
	// This handle never calls pgx's ResetSession, which would discard the open transaction.
	db := openPreparing(t)
	db.SetMaxOpenConns(1)
	const recorded = "SELECT count(*) FROM fencedstore.goose_version"
	want := count(t, db, recorded)
	mustExec(t, db, "DELETE FROM fencedstore.goose_version")
	mustExec(t, db, "BEGIN")
	if steps, err := migrate.Up(t.Context(), db); err != nil || len(steps) != 0 {
		t.Fatalf("got %v and %v, want no step and no error", steps, err)
	}
	if got := count(t, db, recorded); got != want {
		t.Errorf("got %d recorded versions, want %d", got, want)
	}
	mustExec(t, db, "ROLLBACK")
	if got := count(t, db, recorded); got != 0 {
		t.Errorf("got %d recorded versions after the rollback, want none", got)
	}
}

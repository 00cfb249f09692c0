package migrate_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/migrate"
)

// newRole creates a role that may create schemas in the given database, and returns a URL that
// logs in as that role.
func newRole(tb testing.TB, link, name string) string {
	tb.Helper()
	u, err := url.Parse(link)
	if err != nil {
		tb.Fatal(err)
	}
	database := strings.TrimPrefix(u.Path, "/")
	name += " " + database // makes the name unique on the shared server
	quoted := `"` + name + `"`
	admin := open(tb, link)
	mustExec(tb, admin, fmt.Sprintf("CREATE ROLE %s LOGIN PASSWORD 'x'; GRANT CREATE ON DATABASE %q TO %s", quoted, database, quoted))
	tb.Cleanup(func() {
		db := open(tb, link)
		if _, err := db.ExecContext(context.WithoutCancel(tb.Context()), fmt.Sprintf("DROP OWNED BY %s CASCADE; DROP ROLE %s", quoted, quoted)); err != nil {
			tb.Error(err)
		}
	})
	u.User = url.UserPassword(name, "x")
	return u.String()
}

func mustExec(tb testing.TB, db *sql.DB, text string) {
	tb.Helper()
	if _, err := db.ExecContext(tb.Context(), text); err != nil {
		tb.Fatal(err)
	}
}

// Cloud providers name roles after users and service accounts, so the names may need quoting.
func TestRoleOfAnyNameMigrates(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"Deploy", "sa@project.iam"} {
		own := newRole(t, testenv.Database(t), name)
		if steps, err := migrate.Up(t.Context(), open(t, own)); err != nil || len(steps) != len(sqlFiles(t)) {
			t.Errorf("%s: %d steps, %v", name, len(steps), err)
		}
	}
}

// Up must refuse a schema or version table that another role has created. That role could plant its
// own functions, list all migrations as applied, or run code when the table is read.
func TestSchemaOfAnotherRoleIsRefused(t *testing.T) {
	t.Parallel()
	const lie = "CREATE TABLE fencedstore.goose_version (id int, version_id bigint, is_applied boolean, tstamp timestamp);" +
		" INSERT INTO fencedstore.goose_version SELECT v, v, true, now() FROM generate_series(0, 99) v"
	for name, c := range map[string]struct{ admin, other, want string }{
		"schema": {"", "CREATE SCHEMA fencedstore;" + lie + "; GRANT ALL ON SCHEMA fencedstore TO PUBLIC; GRANT ALL ON fencedstore.goose_version TO PUBLIC", "belongs to the role"},
		"table":  {"CREATE SCHEMA fencedstore; GRANT ALL ON SCHEMA fencedstore TO PUBLIC", lie, "not a plain table"},
		"view": {
			"CREATE SCHEMA fencedstore; GRANT ALL ON SCHEMA fencedstore TO PUBLIC",
			"CREATE VIEW fencedstore.goose_version AS SELECT 99 AS version_id, true AS is_applied, now() AS tstamp", "not a plain table",
		},
	} {
		link := testenv.Database(t)
		admin := open(t, link)
		own := newRole(t, link, "other")
		mustExec(t, admin, c.admin)
		mustExec(t, open(t, own), c.other)
		_, up := migrate.Up(t.Context(), admin)
		if up == nil || !strings.Contains(up.Error(), c.want) {
			t.Errorf("%s: got %v, want that it %s", name, up, c.want)
		}
		// Status accepts a schema of another owner, but not a suspicious version table.
		if _, err := migrate.Status(t.Context(), admin); (err == nil) != (name == "schema") {
			t.Errorf("%s: status: %v", name, err)
		}
	}
}

// Up must accept the version table again once its trigger is dropped, as happens with pg_repack. So
// Up cannot rely on relhastriggers, which stays set until a VACUUM.
func TestVersionTableIsRefusedOnlyForWhatItHasNow(t *testing.T) {
	t.Parallel()
	for what, create := range map[string]string{
		"TRIGGER": "CREATE TRIGGER extra BEFORE UPDATE ON fencedstore.goose_version FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()",
		"RULE":    "CREATE RULE extra AS ON UPDATE TO fencedstore.goose_version DO NOTHING",
	} {
		db := open(t, testenv.Database(t))
		upAndStatus := func() []error {
			_, upErr := migrate.Up(t.Context(), db)
			_, statusErr := migrate.Status(t.Context(), db)
			return []error{upErr, statusErr}
		}
		if err := errors.Join(upAndStatus()...); err != nil {
			t.Fatal(err)
		}
		mustExec(t, db, create)
		for _, err := range upAndStatus() {
			if err == nil || !strings.Contains(err.Error(), "not a plain table") {
				t.Errorf("with a %s: got %v, want a refusal", what, err)
			}
		}
		mustExec(t, db, "DROP "+what+" extra ON fencedstore.goose_version")
		if err := errors.Join(upAndStatus()...); err != nil {
			t.Errorf("after the %s was dropped: %v", what, err)
		}
	}
}

func TestPlainVersionTableNeedsNoRightOnPgRewrite(t *testing.T) {
	t.Parallel()
	link := testenv.Database(t)
	mustExec(t, open(t, link), "REVOKE SELECT ON pg_rewrite FROM PUBLIC")
	if _, err := migrate.Up(t.Context(), open(t, newRole(t, link, "owner"))); err != nil {
		t.Fatal(err)
	}
}

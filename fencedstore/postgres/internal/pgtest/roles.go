package pgtest

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations"
)

// AppRole makes a role without any rights and returns a pool as that role.
func AppRole(tb testing.TB, admin *pgxpool.Pool, name string) *pgxpool.Pool {
	tb.Helper()
	// roles are the server's, and the server is shared
	role := fmt.Sprintf(`%s "%d"`, name, admin.Config().ConnConfig.Port) + admin.Config().ConnConfig.Database
	quoted := pgx.Identifier{role}.Sanitize()
	Exec(tb, admin, "create role "+quoted+" login password 'app'")
	tb.Cleanup(func() {
		db := OpenSQL(tb, admin.Config().ConnString())
		for _, query := range []string{"drop owned by " + quoted + " cascade", "drop role " + quoted} {
			if _, err := db.Exec(query); err != nil { //nolint:noctx // the test's context has ended
				tb.Error(err)
			}
		}
	})
	u, err := url.Parse(admin.Config().ConnString())
	if err != nil {
		tb.Fatal(err)
	}
	u.User = url.UserPassword(role, "app")
	return OpenPool(tb, u.String())
}

// RoleOf returns the quoted name of the role that a pool logs in as.
func RoleOf(pool *pgxpool.Pool) string {
	return pgx.Identifier{pool.Config().ConnConfig.User}.Sanitize()
}

// GrantAppRightsSQL lets every role do what an application may: claim, guard and show a fence.
const GrantAppRightsSQL = `grant usage on schema fencedstore to public;
	grant execute on function fencedstore.version, fencedstore.claim, fencedstore.guard, fencedstore.guard_many,
		fencedstore.enter, fencedstore.holders to public`

// ReleasedSchema is a database of version 4, whose owner is no superuser, with two roles that
// have the grants of that release.
func ReleasedSchema(t *testing.T) (admin, owner, app, other *pgxpool.Pool) {
	t.Helper()
	admin = OpenPool(t, testenv.Database(t))
	owner, app, other = AppRole(t, admin, "owner"), AppRole(t, admin, "app"), AppRole(t, admin, "other")
	Exec(t, admin, "create schema fencedstore authorization "+RoleOf(owner))
	released, _, _ := strings.Cut(migrations.UpSQL(), "-- fenced: 00005")
	MustScript(t, owner, released+fmt.Sprintf(`grant usage on schema fencedstore to %[1]s; grant execute on function fencedstore.version,
		fencedstore.claim, fencedstore.guard, fencedstore.guard_many, fencedstore.holders to %[1]s`, RoleOf(app)+", "+RoleOf(other)))
	return admin, owner, app, other
}

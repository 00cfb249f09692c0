package migrate

import (
	"context"
	"database/sql"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/pressly/goose/v3"

	"github.com/fenced-go/fenced/migrations"
)

// The queries in this file read the catalog's tables instead of calling functions such as
// to_regnamespace. Those functions use the session's cache, which can miss an object that another
// process has just committed.
const (
	schemaExistsSQL = "SELECT EXISTS (SELECT FROM pg_catalog.pg_namespace WHERE nspname = $1)"
	tableExistsSQL  = "SELECT EXISTS (" + tableSQL + ")"
	// tableSQL finds a table by its schema-qualified name, $1.
	tableSQL = `
SELECT FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
 WHERE n.nspname = split_part($1, '.', 1) AND c.relname = split_part($1, '.', 2)`
)

// ensureSchema creates the schema for goose's version table. If two processes create the schema at
// once, one can fail despite IF NOT EXISTS. So an error is ignored if the schema exists afterwards.
func ensureSchema(ctx context.Context, db *sql.DB) error {
	there, err := exists(ctx, db, schemaExistsSQL, migrations.Schema)
	if err != nil || there {
		return err
	}
	_, err = db.ExecContext(ctx, "CREATE SCHEMA IF NOT EXISTS "+migrations.Schema)
	if err == nil {
		return nil
	}
	if there, _ := exists(ctx, db, schemaExistsSQL, migrations.Schema); there {
		return nil
	}
	return err
}

// checkOwner refuses a schema that another role owns. Any role that may create schemas could have
// planted it, with malicious functions and a version table that shows every migration as applied.
func checkOwner(ctx context.Context, db *sql.DB) error {
	var owner, identifier string
	var ours bool
	err := db.QueryRowContext(ctx, ownerSQL, migrations.Schema).Scan(&owner, &identifier, &ours)
	if err != nil || ours {
		return err
	}
	escaped := strings.ReplaceAll(url.QueryEscape(owner), "+", "%20") // not every driver reads + as a space
	return fmt.Errorf("the schema %s belongs to the role %q, which alone may migrate it; if you have installed it as that role, "+
		"connect without a pooler, and add role=%s to the address, or run SET ROLE %s; on each connection", migrations.Schema, owner, escaped, identifier)
}

const ownerSQL = `
SELECT owner, pg_catalog.quote_ident(owner), owner = current_user
  FROM pg_catalog.pg_namespace, pg_catalog.pg_get_userbyid(nspowner) owner WHERE nspname = $1`

// checkTable refuses a version table that may have been tampered with. A trigger, rule, view or row
// security policy could run another role's code with our privileges.
func checkTable(ctx context.Context, db *sql.DB) error {
	// Look for triggers and rules through the flags in pg_class first, because a hardened database
	// may deny access to pg_trigger and pg_rewrite.
	suspect, err := exists(ctx, db, fmt.Sprintf(unsafeTableSQL, flagsSQL), migrations.TableName)
	if err != nil || !suspect {
		return err
	}
	// The pg_class flags stay set after a trigger or rule is dropped, for example after a pg_repack
	// run. So check whether one still exists.
	isUnsafe, err := exists(ctx, db, fmt.Sprintf(unsafeTableSQL, triggersAndRulesSQL), migrations.TableName)
	if err != nil || !isUnsafe {
		return err
	}
	return fmt.Errorf("%s is not a plain table of the schema's owner; if pg_repack is at work on it, try again later", migrations.TableName)
}

const (
	unsafeTableSQL      = "SELECT EXISTS (" + tableSQL + " AND (c.relkind <> 'r' OR c.relowner <> n.nspowner OR c.relrowsecurity OR %s))"
	flagsSQL            = "c.relhastriggers OR c.relhasrules"
	triggersAndRulesSQL = `EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgrelid = c.oid)
                    OR EXISTS (SELECT FROM pg_catalog.pg_rewrite WHERE ev_class = c.oid)`
)

// recordInstalled records the versions that are installed but missing from goose's table, as after
// psql -f or a schema-only dump. It writes only if there are any. until is the deadline for
// getting the migration lock.
func recordInstalled(ctx context.Context, db *sql.DB, until time.Time) error {
	there, err := exists(ctx, db, tableExistsSQL, migrations.TableName)
	if err != nil || !there {
		return err
	}
	var missing bool
	if err := db.QueryRowContext(ctx, "SELECT EXISTS ("+unrecordedSQL+")").Scan(&missing); err != nil || !missing {
		return err
	}
	_, err = retryWhileBusy(ctx, until, func() ([]*goose.MigrationResult, error) {
		_, err := db.ExecContext(ctx, fmt.Sprintf(recordInstalledSQL, LockID, codeBusy, migrations.TableName, unrecordedSQL))
		return nil, err
	})
	return err
}

const (
	// unrecordedSQL lists the installed versions that are missing from goose's table.
	//
	// It gets the installed version by parsing the source of fencedstore.version(). Calling the
	// function would be unsafe:
	//   - Another role may have planted malicious code in it.
	//   - During a concurrent migration, the call could see a newer schema than the rest of the query.
	unrecordedSQL = `
SELECT v, true FROM pg_catalog.pg_proc, generate_series(0, substring(prosrc FROM '[0-9]+')::int) v
 WHERE pronamespace = (SELECT oid FROM pg_catalog.pg_namespace WHERE nspname = 'fencedstore')
   AND proname = 'version' AND pronargs = 0 AND pg_catalog.pg_get_userbyid(proowner) = current_user
   AND NOT EXISTS (SELECT FROM ` + migrations.TableName + ` WHERE version_id = v AND is_applied)
 ORDER BY v`
	// recordInstalledSQL needs READ COMMITTED to see the versions that another process has just
	// recorded. Its COMMIT starts a new transaction, whose isolation level can still be set. It
	// commits only when necessary, because COMMIT fails on a handle that wraps all statements in one
	// transaction, as go-txdb does.
	//
	// It must stay a single statement, because some driver wrappers prepare every SQL string.
	recordInstalledSQL = `
DO $$ BEGIN
  IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  END IF;
  IF NOT pg_try_advisory_xact_lock(%d) THEN
    RAISE EXCEPTION 'another process migrates' USING ERRCODE = '%s';
  END IF;
  INSERT INTO %s (version_id, is_applied) %s;
END $$`
)

// checkInstalled fails if the schema lacks one of our migrations that is recorded as applied. goose
// trusts its version table, in which a damaged script may have recorded migrations without applying
// them.
func checkInstalled(ctx context.Context, db *sql.DB) error {
	there, err := exists(ctx, db, tableExistsSQL, migrations.TableName)
	if err != nil || !there {
		return err
	}
	var installed, recorded int
	if err := db.QueryRowContext(ctx, versionsSQL).Scan(&installed, &recorded); err != nil {
		return err
	}
	files, _ := migrations.FS.ReadDir(".") // embedded files can always be read
	if installed < min(recorded, len(files)) {
		return fmt.Errorf("migration %d is recorded but not applied; "+
			`as the schema's owner, run the script that "fenced migrate sql" prints`, installed+1)
	}
	return nil
}

// versionsSQL returns the installed and the newest recorded version. One statement reads both, so
// that a concurrent migration cannot come between them. It parses the source of
// fencedstore.version(), for the same reasons as unrecordedSQL.
const versionsSQL = `
SELECT coalesce(max(substring(prosrc FROM '[0-9]+')::int), 0),
       (SELECT coalesce(max(version_id), 0) FROM ` + migrations.TableName + ` WHERE is_applied)
  FROM pg_catalog.pg_proc
 WHERE pronamespace = (SELECT oid FROM pg_catalog.pg_namespace WHERE nspname = 'fencedstore')
   AND proname = 'version' AND pronargs = 0`

// appliedVersions reads goose's version table directly, because goose would create the table if it
// is missing.
func appliedVersions(ctx context.Context, db *sql.DB) (map[int64]time.Time, error) {
	there, err := exists(ctx, db, tableExistsSQL, migrations.TableName)
	if err != nil || !there {
		return nil, err
	}
	rows, err := db.QueryContext(ctx, "SELECT version_id, tstamp::timestamptz FROM "+migrations.TableName+" WHERE is_applied")
	if err != nil {
		return nil, err
	}
	defer func() { _ = rows.Close() }()
	applied := make(map[int64]time.Time)
	for rows.Next() {
		var version int64
		var at time.Time
		if err := rows.Scan(&version, &at); err != nil {
			return nil, err
		}
		applied[version] = at
	}
	return applied, rows.Err()
}

func exists(ctx context.Context, db *sql.DB, query, name string) (bool, error) {
	var there bool
	err := db.QueryRowContext(ctx, query, name).Scan(&there)
	return there, err
}

package migrate

import (
	"context"
	"errors"

	"github.com/go-sql-driver/mysql"
	"github.com/pressly/goose/v3/database"
)

// The server's error numbers.
const (
	codeNoDatabase  = 1046
	codeTableDenied = 1142
	codeNoTable     = 1146
)

func hasCode(err error, code uint16) bool {
	e, ok := errors.AsType[*mysql.MySQLError](err)
	return ok && e.Number == code
}

// versions is a goose store that reads the schema version from fenced_state, where each migration
// records it.
//
// We avoid goose's own version table because it can get out of sync with the schema. An
// installation with plain SQL, a partial dump, or a crash just after a migration would cause that.
type versions struct{}

// Tablename implements database.Store.
func (versions) Tablename() string { return "fenced_state" }

// CreateVersionTable implements database.Store. The first migration creates the table.
func (versions) CreateVersionTable(context.Context, database.DBTxConn) error { return nil }

// Insert implements database.Store. It only commits, because each migration records its own
// version.
func (versions) Insert(ctx context.Context, db database.DBTxConn, _ database.InsertRequest) error {
	return commit(ctx, db)
}

// Delete implements database.Store. It is unsupported, because the migrations have no Down parts.
func (versions) Delete(context.Context, database.DBTxConn, int64) error { return errors.ErrUnsupported }

// GetMigration implements database.Store. It always reports version 0 as applied, because goose
// would otherwise try to create a version table.
func (v versions) GetMigration(ctx context.Context, db database.DBTxConn, version int64) (*database.GetMigrationResult, error) {
	if version > 0 {
		installed, err := v.GetLatestVersion(ctx, db)
		if err != nil {
			return nil, err
		}
		if installed < version {
			return nil, database.ErrVersionNotFound
		}
	}
	return &database.GetMigrationResult{IsApplied: true}, nil
}

// GetLatestVersion implements database.Store. It returns 0 if a table or a row is missing, so that
// all migrations run again.
func (versions) GetLatestVersion(ctx context.Context, db database.DBTxConn) (version int64, err error) {
	version, err = queryInt(ctx, db, `SELECT IF(COUNT(*) = 3, MAX(IF(name = 'version', n, 0)), 0) FROM fenced_state
		WHERE name IN ('floor', 'repeats', 'version') AND NOT EXISTS (SELECT 1 FROM fenced_marks WHERE resource = '')`)
	if err != nil && !hasCode(err, codeNoTable) {
		return 0, err
	}
	return version, commit(ctx, db)
}

// ListMigrations implements database.Store.
func (v versions) ListMigrations(ctx context.Context, db database.DBTxConn) ([]*database.ListMigrationsResult, error) {
	installed, err := v.GetLatestVersion(ctx, db)
	if err != nil {
		return nil, err
	}
	const highest = 99999 // file names have five digits
	var applied []*database.ListMigrationsResult
	for version := min(installed, highest); version >= 0; version-- {
		applied = append(applied, &database.ListMigrationsResult{Version: version, IsApplied: true})
	}
	return applied, nil
}

// commit ends the implicit transaction that is open if the session has autocommit off.
func commit(ctx context.Context, db database.DBTxConn) error {
	_, err := db.ExecContext(ctx, "COMMIT AND NO CHAIN NO RELEASE")
	return err
}

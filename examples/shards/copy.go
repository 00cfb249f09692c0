package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
)

var (
	errLiveData    = errors.New("the shard's database has the tenant's live data")
	errCopyDiffers = errors.New("the copy differs from the original; compare the shards' triggers, columns and settings")
)

// tables lists every table with data of a tenant. A table comes after those that it references.
var tables = []string{"account", "payment", "invoice"}

// copyTenant copies the tenant's rows to target, replacing any old rows there. It needs no
// transaction, because no job uses the copy until the directory points to this version.
func copyTenant(ctx context.Context, home location, target *shard, version int64) error {
	if err := home.shard.checkSchema(ctx); err != nil {
		return err
	}
	if err := deleteLeftovers(ctx, home, target); err != nil {
		return err
	}
	for _, table := range tables {
		if err := copyRows(ctx, table, home, target); err != nil {
			return fmt.Errorf("copy %s: %w", table, err)
		}
	}
	// Compare only after all tables are copied, because a later table's trigger can change an
	// earlier table.
	for _, table := range tables {
		if err := compareRows(ctx, table, home, target); err != nil {
			return fmt.Errorf("compare %s: %w", table, err)
		}
	}
	return target.execStrict(ctx, `INSERT INTO placement (tenant, version) VALUES ($1, $2)
		ON CONFLICT (tenant) DO UPDATE SET version = $2, moved_to = ''`, home.tenant, version)
}

// writableColumns lists the columns of table $1, apart from those that Postgres computes from others.
const writableColumns = `
	SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute
	WHERE attrelid = $1::text::regclass AND attnum > 0 AND NOT attisdropped AND attgenerated = ''`

// copyRows copies the tenant's rows of one table as a single text value, which Postgres limits to 1
// GB. The table must have the same columns in the same order on both shards.
func copyRows(ctx context.Context, table string, home location, target *shard) error {
	name := pgx.Identifier{table}.Sanitize()
	read := fmt.Sprintf("SELECT ARRAY(SELECT ROW(t.*) FROM %s t WHERE tenant = $1)::text", name)
	var columns, rows string
	batch := newStrictBatch()
	batch.Queue(writableColumns, name).QueryRow(scanInto(&columns))
	batch.Queue(read, home.tenant).QueryRow(scanInto(&rows))
	if err := home.shard.db.SendBatch(ctx, batch).Close(); err != nil {
		return err
	}
	// OVERRIDING SYSTEM VALUE keeps the values of identity columns.
	write := fmt.Sprintf("INSERT INTO %[1]s (%[2]s) OVERRIDING SYSTEM VALUE SELECT %[2]s FROM unnest($1::text::%[1]s[])", name, columns)
	return target.execStrict(ctx, write, rows)
}

func compareRows(ctx context.Context, table string, home location, target *shard) error {
	original, err := home.shard.checksum(ctx, table, home.tenant)
	if err != nil {
		return err
	}
	copied, err := target.checksum(ctx, table, home.tenant)
	if err != nil {
		return err
	}
	if copied != original {
		return errCopyDiffers
	}
	return nil
}

// checksum hashes the tenant's rows as JSON, which names each column and has one format for dates.
func (s *shard) checksum(ctx context.Context, table, tenant string) (string, error) {
	name := pgx.Identifier{table}.Sanitize()
	query := fmt.Sprintf("SELECT md5(ARRAY(SELECT md5(to_jsonb(t.*)::text)::uuid FROM %s t WHERE tenant = $1 ORDER BY 1)::text)", name)
	var sum string
	batch := newStrictBatch()
	batch.Queue("SELECT set_config('TimeZone', 'UTC', true)")
	batch.Queue("SELECT set_config('DateStyle', 'ISO', true)") // date ranges follow DateStyle even in JSON
	batch.Queue(query, tenant).QueryRow(scanInto(&sum))
	err := s.db.SendBatch(ctx, batch).Close()
	return sum, err
}

// deleteLeftovers deletes the tenant's rows on a shard that is not its home.
func deleteLeftovers(ctx context.Context, home location, target *shard) error {
	if err := target.checkSchema(ctx); err != nil {
		return err
	}
	// Never delete live data. Comparing shard names is not enough, because two names may point to
	// the same database by mistake.
	row, err := target.placement(ctx, home.tenant)
	if err != nil {
		return err
	}
	if row.isLive(home.version) {
		return fmt.Errorf("%w: %q on %q", errLiveData, home.tenant, target.name)
	}
	for _, table := range slices.Backward(tables) {
		name := pgx.Identifier{table}.Sanitize()
		if err := target.execStrict(ctx, "DELETE FROM "+name+" WHERE tenant = $1", home.tenant); err != nil {
			return err
		}
	}
	return nil
}

// newStrictBatch returns a batch whose statements cannot skip rows or round numbers, whatever the
// role's settings are. A batch is one transaction, and these settings end with it.
func newStrictBatch() *pgx.Batch {
	batch := new(pgx.Batch)
	// If a row security policy is added after checkSchema ran, fail instead of hiding rows.
	batch.Queue("SELECT set_config('row_security', 'off', true)")
	batch.Queue("SELECT set_config('extra_float_digits', '3', true)")
	return batch
}

// execStrict runs one statement with the settings of newStrictBatch.
func (s *shard) execStrict(ctx context.Context, statement string, args ...any) error {
	batch := newStrictBatch()
	batch.Queue(statement, args...)
	return s.db.SendBatch(ctx, batch).Close()
}

// scanInto returns a batch callback that reads a row of one column.
func scanInto(value any) func(pgx.Row) error {
	return func(row pgx.Row) error { return row.Scan(value) }
}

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

// copyTenant replaces the tenant's rows on target. It needs no transaction, because no job uses
// the copy until the directory has its version.
func copyTenant(ctx context.Context, home location, target *shard, version int64) error {
	if err := deleteLeftovers(ctx, home, target); err != nil {
		return err
	}
	for _, table := range tables {
		if err := copyRows(ctx, table, home, target); err != nil {
			return fmt.Errorf("copy %s: %w", table, err)
		}
	}
	for _, table := range tables { // only now, because a trigger of a later table can change an earlier one
		if err := compareRows(ctx, table, home, target); err != nil {
			return fmt.Errorf("compare %s: %w", table, err)
		}
	}
	_, err := target.db.Exec(ctx, `INSERT INTO placement (tenant, version) VALUES ($1, $2)
		ON CONFLICT (tenant) DO UPDATE SET version = $2, moved_to = ''`, home.tenant, version)
	return err
}

// copyRows sends the tenant's rows as one text, which Postgres limits to 1 GB.
// The table must have the same columns in the same order on both shards.
func copyRows(ctx context.Context, table string, home location, target *shard) error {
	name := pgx.Identifier{table}.Sanitize()
	read := fmt.Sprintf("SELECT ARRAY(SELECT ROW(t.*) FROM %s t WHERE tenant = $1)::text", name)
	var rows string
	if err := home.shard.db.QueryRow(ctx, read, home.tenant).Scan(&rows); err != nil {
		return err
	}
	write := fmt.Sprintf("INSERT INTO %s SELECT * FROM unnest($1::text::%s[])", name, name)
	_, err := target.db.Exec(ctx, write, rows)
	return err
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
	var batch pgx.Batch
	batch.Queue("SELECT set_config('TimeZone', 'UTC', true)")
	batch.Queue(query, tenant).QueryRow(func(row pgx.Row) error { return row.Scan(&sum) })
	err := s.db.SendBatch(ctx, &batch).Close()
	return sum, err
}

// deleteLeftovers deletes the tenant's rows on a shard that is not its home.
func deleteLeftovers(ctx context.Context, home location, target *shard) error {
	// Ask the database, because two shard names may lead to the same one by mistake.
	row, err := target.placement(ctx, home.tenant)
	if err != nil {
		return err
	}
	if row.isLive(home.version) {
		return fmt.Errorf("%w: %q on %q", errLiveData, home.tenant, target.name)
	}
	for _, table := range slices.Backward(tables) {
		name := pgx.Identifier{table}.Sanitize()
		if _, err := target.db.Exec(ctx, "DELETE FROM "+name+" WHERE tenant = $1", home.tenant); err != nil {
			return err
		}
	}
	return nil
}

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
)

var errLiveData = errors.New("the shard's database has the tenant's live data")

// tables lists every table with data of a tenant. A table comes after those that it references.
var tables = []string{"account", "payment", "invoice"}

// lockNames lists every lock under which a job writes the tenant's data.
func lockNames(tenant string) []string {
	return []string{"account/" + tenant, "billing/" + tenant}
}

// move brings a tenant to another shard, and leaves the old rows for purge.
// After an error the tenant works on one of the two shards, and you can call move again.
func (s *service) move(ctx context.Context, tenant, shardName string) error {
	target, err := s.shardNamed(shardName)
	if err != nil {
		return err
	}
	return s.lockTenant(ctx, tenant, target, func(ctx context.Context, home location, version int64) error {
		if home.shard == target {
			return nil
		}
		if err := copyTenant(ctx, home, target, version); err != nil {
			return err
		}
		// This commits the move. The old shard refuses it if any job has claimed there since the mover did.
		_, err := home.shard.db.Exec(ctx, "UPDATE placement SET moved_to = $2, version = $3 WHERE tenant = $1", tenant, target.name, version)
		if err != nil {
			return err
		}
		return s.publish(ctx, tenant, target.name, version)
	})
}

// purge deletes the rows that a finished or failed move has left on a shard.
func (s *service) purge(ctx context.Context, tenant, shardName string) error {
	target, err := s.shardNamed(shardName)
	if err != nil {
		return err
	}
	return s.lockTenant(ctx, tenant, target, func(ctx context.Context, home location, _ int64) error {
		return deleteLeftovers(ctx, home, target)
	})
}

// lockTenant calls fn under all locks of a tenant, which it claims on the tenant's shard and on other.
// The version is a fence ID, and so is higher than that of the tenant's last move.
func (s *service) lockTenant(ctx context.Context, tenant string, other *shard, fn func(ctx context.Context, home location, version int64) error) error {
	return retryIfMoved(func() error {
		home, err := s.lookUp(ctx, tenant)
		if err != nil {
			return err
		}
		opts := claimAtBoth(home.shard, other)
		return s.locker.DoMany(ctx, lockNames(tenant), opts, func(ctx context.Context, fences []fencedstore.Fence) error {
			if err := s.confirm(ctx, home); err != nil {
				return err
			}
			return fn(ctx, home, fences[0].ID)
		})
	})
}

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

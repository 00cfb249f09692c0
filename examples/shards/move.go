package main

import (
	"context"
	"fmt"

	"github.com/fenced-go/fenced/fencedstore"
)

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
		// This UPDATE commits the move. If we lost a lock during the copy and a job has claimed it
		// on the old shard, the UPDATE is refused as stale.
		err := home.shard.execStrict(ctx, "UPDATE placement SET moved_to = $2, version = $3 WHERE tenant = $1", tenant, target.name, version)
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

// lockTenant calls fn while it holds all of the tenant's locks. It claims them on both the tenant's
// home shard and the other shard. fn gets the version to use for a move.
func (s *service) lockTenant(ctx context.Context, tenant string, other *shard, fn func(ctx context.Context, home location, version int64) error) error {
	// Check that the other shard responds before taking the locks. Otherwise a hanging claim there
	// would block the tenant's jobs.
	if _, err := other.placement(ctx, tenant); err != nil {
		return fmt.Errorf("shard %s: %w", other.name, err)
	}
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
			// Use the fence ID as the version, so that a failed move's version is not reused. If
			// lockNames was edited, fences[0] may be another lock with lower IDs, so make sure that
			// the version still rises.
			version := max(fences[0].ID, home.version+1)
			return fn(ctx, home, version)
		})
	})
}

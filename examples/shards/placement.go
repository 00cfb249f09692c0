package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
)

var (
	errUnknownTenant = errors.New("no such tenant")
	errTenantExists  = errors.New("the tenant exists already")
	errMoved         = errors.New("the tenant has moved")
	errMissing       = errors.New("the directory names a shard that lacks the tenant")
)

// location says on which shard a tenant lives, according to the directory database. It may be
// outdated, so jobs check it against the shard with [service.confirm].
type location struct {
	tenant  string
	shard   *shard
	version int64 // rises with each move
}

// placement is what one shard knows of a tenant.
type placement struct {
	exists  bool
	version int64
	movedTo string
}

// isLive reports whether the shard has the tenant's current data, given the directory's version.
func (p placement) isLive(version int64) bool {
	return p.exists && p.version == version && p.movedTo == ""
}

func (s *shard) placement(ctx context.Context, tenant string) (placement, error) {
	row := placement{exists: true}
	err := s.db.QueryRow(ctx, "SELECT version, moved_to FROM placement WHERE tenant = $1", tenant).Scan(&row.version, &row.movedTo)
	if errors.Is(err, pgx.ErrNoRows) {
		return placement{}, nil
	}
	return row, err
}

func (s *service) lookUp(ctx context.Context, tenant string) (location, error) {
	home := location{tenant: tenant}
	var name string
	err := s.directory.QueryRow(ctx, "SELECT shard, version FROM directory WHERE tenant = $1", tenant).Scan(&name, &home.version)
	if errors.Is(err, pgx.ErrNoRows) {
		return location{}, fmt.Errorf("%w: %q", errUnknownTenant, tenant)
	}
	if err != nil {
		return location{}, fmt.Errorf("directory: %w", err)
	}
	home.shard, err = s.shardNamed(name)
	return home, err
}

// publish records a committed move in the directory. It ignores older moves, so it needs no fence.
func (s *service) publish(ctx context.Context, tenant, shard string, version int64) error {
	_, err := s.directory.Exec(ctx, "UPDATE directory SET shard = $2, version = $3 WHERE tenant = $1 AND version < $3", tenant, shard, version)
	return err
}

// confirm checks that the tenant still lives at home. A job calls it under its lock, before any other query.
// If the tenant moves later, the mover's claim makes the caller's fence stale.
func (s *service) confirm(ctx context.Context, home location) error {
	row, err := home.shard.placement(ctx, home.tenant)
	if err != nil {
		return err
	}
	if row.isLive(home.version) { // the row has this version, and no moved_to
		return nil
	}
	if row.movedTo != "" { // the mover may have died before it told the directory
		if err := s.publish(ctx, home.tenant, row.movedTo, row.version); err != nil {
			return err
		}
	}
	latest, err := s.lookUp(ctx, home.tenant)
	if err != nil {
		return err
	}
	if latest == home { // another attempt would not help
		return fmt.Errorf("%w: %q on %q", errMissing, home.tenant, home.shard.name)
	}
	return errMoved
}

// retryIfMoved repeats attempt for as long as it fails because the tenant has moved.
func retryIfMoved(attempt func() error) error {
	for {
		if err := attempt(); !errors.Is(err, errMoved) {
			return err
		}
	}
}

// locate returns a tenant's location for external scripts. If a mover died before it updated the
// directory, locate updates it. It takes no lock, so the script must check the placement again
// under its own lock.
func (s *service) locate(ctx context.Context, tenant string) (location, error) {
	var home location
	err := retryIfMoved(func() (err error) {
		home, err = s.lookUp(ctx, tenant)
		if err != nil {
			return err
		}
		return s.confirm(ctx, home)
	})
	return home, err
}

// add creates a tenant on a shard. After an error, call it again.
func (s *service) add(ctx context.Context, tenant, shardName string) error {
	target, err := s.shardNamed(shardName)
	if err != nil {
		return err
	}
	_, err = s.directory.Exec(ctx, "INSERT INTO directory (tenant, shard) VALUES ($1, $2) ON CONFLICT DO NOTHING", tenant, target.name)
	if err != nil {
		return err
	}
	home, err := s.lookUp(ctx, tenant)
	if err != nil {
		return err
	}
	if home.shard != target || home.version != 0 {
		return fmt.Errorf("%w: %q on %q", errTenantExists, tenant, home.shard.name)
	}
	_, err = target.db.Exec(ctx, "INSERT INTO placement (tenant) VALUES ($1) ON CONFLICT DO NOTHING", tenant)
	return err
}

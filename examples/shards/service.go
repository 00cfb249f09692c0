package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

var errUnknownShard = errors.New("no such shard")

// service runs each job on the shard of its tenant.
type service struct {
	locker    *fencedlock.Locker // has no Options.Stores: each call names its shards' stores
	directory *pgxpool.Pool      // maps tenants to shards; not fenced, as no lock is claimed there
	shards    map[string]*shard
}

// shard is a database with the data of some tenants, and the marks of their locks.
type shard struct {
	name  string
	store *postgres.Store
	db    *postgres.Repo
}

// newShard does not contact the database, so the service starts even if the shard is down.
func newShard(name string, pool *pgxpool.Pool) (*shard, error) {
	store, err := postgres.New(pool, nil)
	if err != nil {
		return nil, err
	}
	db := store.RepoWith(&postgres.RepoOptions{AllowUnfenced: true})
	return &shard{name: name, store: store, db: db}, nil
}

func (s *service) shardNamed(name string) (*shard, error) {
	found, ok := s.shards[name]
	if !ok {
		return nil, fmt.Errorf("%w: %q", errUnknownShard, name)
	}
	return found, nil
}

// do calls fn under the lock name, with the shard on which tenant lives.
// The name must be one of the tenant's lockNames.
func (s *service) do(ctx context.Context, tenant, name string, fn func(context.Context, *shard) error) error {
	return retryIfMoved(func() error {
		home, err := s.lookUp(ctx, tenant)
		if err != nil {
			return err
		}
		opts := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{home.shard.store}}
		return s.locker.Do(ctx, name, opts, func(ctx context.Context, _ fencedstore.Fence) error {
			if err := s.confirm(ctx, home); err != nil {
				return err
			}
			return fn(ctx, home.shard)
		})
	})
}

// claimAtBoth returns the options of a lock that guards two shards, which may be the same.
func claimAtBoth(a, b *shard) *fencedlock.AcquireOptions {
	stores := []fencedstore.Claimer{a.store}
	if b != a {
		stores = append(stores, b.store)
	}
	return &fencedlock.AcquireOptions{Stores: stores}
}

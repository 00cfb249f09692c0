package redisstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
)

// DefaultPrefix is the default of [Options.Prefix].
const DefaultPrefix = "fencedstore:"

var (
	// ErrCorrupt says that a resource's mark is damaged, or was written by a later release.
	ErrCorrupt = errors.New("redisstore: unreadable mark")
	// ErrEviction says that the server may evict marks.
	ErrEviction = errors.New("redisstore: maxmemory-policy must be noeviction or volatile-*")
)

// Options configure a [Store].
type Options struct {
	// Prefix begins the keys of marks. All holders must use the same one. It has no braces.
	Prefix string
}

// Store guards commands on one Redis deployment. There is nothing to close. It is safe for
// concurrent use.
type Store struct {
	client  redis.UniversalClient
	cluster *redis.ClusterClient // nil for other clients
	prefix  string
}

// New returns a store that uses client as it is, retries included. opts may be nil.
func New(client redis.UniversalClient, opts *Options) (*Store, error) {
	s := &Store{client: client, prefix: cmp.Or(cmp.Or(opts, &Options{}).Prefix, DefaultPrefix)}
	if client == nil || reflect.ValueOf(client).IsZero() {
		return nil, pkg.Invalid("client", "is nil")
	}
	if _, ok := client.(*redis.Ring); ok {
		return nil, pkg.Invalid("client", "is a Ring, which moves keys between servers without their marks")
	}
	if strings.ContainsAny(s.prefix, "{}") {
		return nil, pkg.Invalid("Options.Prefix", "must not contain braces")
	}
	s.cluster, _ = client.(*redis.ClusterClient)
	return s, nil
}

// Claim implements [fencedstore.Claimer].
func (s *Store) Claim(ctx context.Context, f fencedstore.Fence) error {
	if err := guard.Ready(ctx, f); err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() { done <- s.claim(ctx, f) }() // by default go-redis ignores ctx while it waits for a reply
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return &fencedstore.UnknownOutcomeError{Op: "claim", Fence: f, Err: guard.ContextErr(ctx)}
	}
}

func (s *Store) claim(ctx context.Context, f fencedstore.Fence) error {
	key, mark := s.markKey(f.Resource), formatMark(f)
	reply, _, err := claimScript.run(ctx, s.client, f, []string{key}, []any{mark})
	stored, _ := reply.(string)
	if err != nil || stored == mark {
		return err
	}
	return refusal(f, key, stored)
}

// Check returns [ErrEviction] if a primary can evict keys that have no TTL. Call it at start-up.
func (s *Store) Check(ctx context.Context) error {
	if s.cluster != nil {
		return s.cluster.ForEachMaster(ctx, func(ctx context.Context, c *redis.Client) error { return checkEviction(ctx, c) })
	}
	return checkEviction(ctx, s.client)
}

func checkEviction(ctx context.Context, c redis.Cmdable) error {
	info, err := c.Info(ctx, "memory").Result()
	if err != nil {
		return fmt.Errorf("redisstore: check: %w", err)
	}
	if strings.Contains(info, "\nmaxmemory_policy:allkeys") && !strings.Contains(info, "\nmaxmemory:0\r") {
		return ErrEviction
	}
	return nil
}

const pkg guard.Package = "redisstore"

package redisstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/internal/remedy"
)

// ErrEviction says that Redis may evict marks when it runs out of memory. If the same server also
// holds the locks, use noeviction: locks have a TTL, so the volatile-* policies can evict them.
var ErrEviction = errors.New("redisstore: maxmemory-policy must be noeviction or volatile-*")

// Check verifies the Redis setup. Call it at start-up. It returns:
//   - [ErrEviction] if a primary can evict keys that have no TTL
//   - Redis's NOPERM if the user may not run scripts
//
// Lesser problems are only logged to Options.Logger: the findings of [Store.CheckDurability], and
// an ACL that denies some of the store's keys.
//
// Check and CheckDurability must reach every primary. They return a
// [fencedstore.ErrInvalidArgument] if a Cluster has several primaries and the client cannot list
// them, as with go-redis' AutoPipeliner. That client still works for writes. For the checks and
// [Store.Forget], make a second Store on the *redis.ClusterClient.
func (s *Store) Check(ctx context.Context) error {
	if err := s.checkPrimaries(ctx, func(p primary) error { return checkEviction(ctx, p) }); err != nil {
		return err
	}
	logger := cmp.Or(s.logger, slog.Default())
	if err := s.client.Eval(ctx, "return 1", nil).Err(); redis.HasErrorPrefix(err, "NOPERM") {
		return fmt.Errorf("redisstore: check: %w", err)
	}
	if err := s.client.Eval(ctx, "return 1", []string{s.floorKey("", false)}).Err(); redis.HasErrorPrefix(err, "NOPERM") {
		logger.WarnContext(ctx, "redisstore: the user lacks keys that claims need", slog.String("name", "rights"), slog.String("advice", "allow ~"+s.prefix+"*"))
	}
	findings, err := s.CheckDurability(ctx)
	storekit.LogFindings(ctx, logger, pkg, findings, err)
	return nil
}

// Finding describes an unsafe setting found by [Store.CheckDurability].
type Finding struct {
	// Name identifies the check: "persistence" or "replicas". The names are stable across releases.
	Name string
	// Text states the finding, Advice what to do about it.
	Text, Advice string
}

// CheckDurability looks for settings that could make Redis lose a claim, which would let a stale
// holder write again. It returns a finding if a primary:
//   - does not sync every write to an append-only file
//   - denies CONFIG, so that appendfsync cannot be checked
//   - takes part in replication (disconnected replicas are not detected)
//
// An error means that a server did not answer, or denied INFO. [Store.Check] logs the findings and
// the error as warnings, and returns neither.
func (s *Store) CheckDurability(ctx context.Context) ([]Finding, error) {
	var all []Finding
	err := s.checkPrimaries(ctx, func(p primary) error {
		findings, err := checkDurability(ctx, p)
		for _, f := range findings {
			if p.addr != "" {
				f.Text = p.addr + ": " + f.Text
			}
			all = append(all, f)
		}
		return err
	})
	return all, err
}

func (s *Store) checkPrimaries(ctx context.Context, check func(primary) error) error {
	if err := pkg.CheckContext(ctx); err != nil {
		return err
	}
	primaries, err := s.primaries(ctx)
	for i := 0; err == nil && i < len(primaries); i++ {
		err = check(primaries[i])
	}
	if err == nil {
		err = s.checkSeesAllPrimaries(ctx)
	}
	if err == nil || errors.Is(err, ErrEviction) || errors.Is(err, fencedstore.ErrInvalidArgument) {
		return err
	}
	return fmt.Errorf("redisstore: check: %w", storekit.WithCause(ctx, err))
}

// checkSeesAllPrimaries fails if the client wraps a Cluster with several primaries, but offers no
// way to list them. The checks would then miss some servers.
func (s *Store) checkSeesAllPrimaries(ctx context.Context) error {
	if _, isServer := s.client.(singleServer); isServer || s.isCluster() {
		return nil
	}
	text, err := s.client.Info(ctx, "cluster").Result()
	if _, denied := errors.AsType[redis.Error](err); err != nil && !denied {
		return err
	}
	if !info(text).has("cluster_enabled:1") || info(s.client.ClusterInfo(ctx).Val()).has("cluster_size:1\r") {
		return nil
	}
	return pkg.Invalid("client", fmt.Sprintf("is a %T, which hides the primaries of its Cluster:"+
		" call Check and Forget on a Store that has the *redis.ClusterClient itself", s.client))
}

// singleServer is a *redis.Client, or a type that embeds one.
type singleServer interface{ Options() *redis.Options }

// info is a reply of INFO.
type info string

func (i info) has(line string) bool { return strings.Contains(string(i), "\n"+line) }

func checkEviction(ctx context.Context, c redis.Cmdable) error {
	text, err := c.Info(ctx, "memory").Result()
	if memory := info(text); memory.has("maxmemory_policy:allkeys") && !memory.has("maxmemory:0\r") {
		return ErrEviction
	}
	return err
}

func checkDurability(ctx context.Context, c redis.Cmdable) ([]Finding, error) {
	text, err := c.Info(ctx).Result()
	if err != nil {
		return nil, err
	}
	server := info(text)
	config, err := c.ConfigGet(ctx, "*appendfsync*").Result()
	if _, denied := errors.AsType[redis.Error](err); err != nil && !denied {
		return nil, err
	}

	var findings []Finding
	persistence := func(setting, advice string) {
		findings = append(findings, Finding{"persistence", setting + ": a crash can lose claims, and so readmit stale holders", advice})
	}
	switch fsync := config["appendfsync"]; {
	case !server.has("aof_enabled:1"):
		persistence("there is no append-only file", "run CONFIG SET appendfsync always, and "+remedy.AppendOnly)
	case fsync == "":
		persistence("appendfsync cannot be read and may not be always", "make sure that appendfsync is always")
	case fsync != "always":
		persistence("appendfsync is "+fsync, "set appendfsync always")
	case config["no-appendfsync-on-rewrite"] == "yes":
		persistence("no-appendfsync-on-rewrite is yes", "set it to no")
	}
	switch {
	case server.has("role:slave"):
		findings = append(findings, Finding{"replicas", "the server is a replica, whose primary does not see its claims", "connect to the primary"})
	case server.has("connected_slaves:") && !server.has("connected_slaves:0"):
		findings = append(findings, Finding{
			"replicas", "replication is asynchronous: a failover can lose claims, and so readmit stale holders",
			"keep data that must never see a stale write in Postgres",
		})
	}
	return findings, nil
}

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/migrate"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// The subtests share their servers, and run in order.
func TestShards(t *testing.T) {
	f := newFleet(t)
	t.Run("a job sends nothing to other shards", f.testIsolation)
	t.Run("a transfer is two commits", f.testTransfer)
	t.Run("mistakes change nothing", f.testMistakes)
	t.Run("a move keeps every value", f.testCopy)
	t.Run("a mover stops at each step", f.testStoppedMover)
	t.Run("a job is paused at each step", f.testPausedJob)
	t.Run("a purge is paused at each step", f.testPausedPurge)
	t.Run("an altered copy is refused", f.testAlteredCopy)
	t.Run("other schemas and roles", f.testSchemas)
	t.Run("a frozen target stops no job", f.testFrozenTarget)
	t.Run("a version above the fences still rises", f.testHighVersion)
	t.Run("a shard is restored", f.testRestoredShard)
	t.Run("the directory is restored", f.testRestoredDirectory)
	t.Run("a shard is down", f.testOutage)
}

var shardNames = []string{"A", "B", "C"}

// fleet is a Redis Cluster, a directory, and a Postgres server for each shard.
type fleet struct {
	redis     []string
	directory string
	servers   map[string]*testenv.Postgres
	urls      map[string]string
	healthy   *replica // is never paused
	tenants   int
}

func newFleet(t *testing.T) *fleet {
	t.Helper()
	f := &fleet{
		redis:     testenv.Addrs(testenv.NewRedisCluster(t, 3)...),
		directory: testenv.Database(t),
		servers:   map[string]*testenv.Postgres{},
		urls:      map[string]string{},
	}
	for _, name := range shardNames {
		f.servers[name] = testenv.NewPostgres(t)
		f.urls[name] = f.servers[name].DirectURL("postgres")
	}
	f.healthy = f.newReplica(t)
	execFile(t, f.healthy.directory, "directory.sql")
	for _, pool := range f.healthy.pools {
		db := stdlib.OpenDBFromPool(pool)
		_, err := migrate.Up(t.Context(), db)
		check(t, errors.Join(err, db.Close()))
		execFile(t, pool, "shard.sql")
	}
	return f
}

func execFile(t *testing.T, pool *pgxpool.Pool, name string) {
	t.Helper()
	script, err := os.ReadFile(name)
	check(t, err)
	_, err = pool.Exec(t.Context(), string(script))
	check(t, err)
}

// newTenant adds a tenant with a balance of 100.
func (f *fleet) newTenant(t *testing.T, shard string) string {
	t.Helper()
	f.tenants++
	tenant := fmt.Sprint("tenant", f.tenants)
	check(t, f.healthy.add(t.Context(), tenant, shard))
	check(t, f.healthy.deposit(t.Context(), tenant, "opening", 100))
	return tenant
}

// expire frees the tenant's locks as the end of their leases would. Neither their holders nor the
// shards learn of it.
func (f *fleet) expire(ctx context.Context, tenant string) error {
	for _, name := range lockNames(tenant) {
		status, err := f.healthy.locker.Inspect(ctx, name)
		if err != nil {
			return err
		}
		if !status.Held {
			continue
		}
		err = f.healthy.locker.ForceRelease(ctx, name, status.FenceID) // this Locker has no stores
		if err != nil && !errors.Is(err, fencedlock.ErrFenceMismatch) && !errors.Is(err, fencedlock.ErrLost) {
			return err
		}
	}
	return nil
}

// books is what a job finds on the tenant's shard.
type books struct {
	shard    string
	balance  int64
	paid     int64 // the sum of the payments
	invoices int
}

func (f *fleet) books(t *testing.T, tenant string) books {
	t.Helper()
	var got books
	check(t, f.healthy.do(t.Context(), tenant, "account/"+tenant, func(ctx context.Context, home *shard) error {
		got.shard = home.name
		return home.db.QueryRow(ctx, `SELECT
			(SELECT coalesce(sum(balance), 0) FROM account WHERE tenant = $1),
			(SELECT coalesce(sum(amount), 0) FROM payment WHERE tenant = $1),
			(SELECT count(*) FROM invoice WHERE tenant = $1)`, tenant).Scan(&got.balance, &got.paid, &got.invoices)
	}))
	return got
}

func (f *fleet) wantBooks(t *testing.T, tenant string, want books) {
	t.Helper()
	want.paid = want.balance
	if got := f.books(t, tenant); got != want {
		t.Fatalf("%s has %+v, want %+v", tenant, got, want)
	}
}

// replica stands for one process of the service. It shares no connection with the others.
type replica struct {
	*service
	pools map[string]*pgxpool.Pool
	dials map[string]*atomic.Int64 // by shard
}

func (f *fleet) newReplica(t *testing.T) *replica {
	t.Helper()
	rdb := redis.NewClusterClient(&redis.ClusterOptions{Addrs: f.redis})
	t.Cleanup(func() { _ = rdb.Close() })
	// After a refused claim the Locker acquires again. That is a step too, which a paused call cannot take.
	hooks := &fencedlock.Hooks{
		Refused: func(ctx context.Context, _ fencedstore.Fence, _ int, _ error) { stepTracer{}.step(ctx) },
	}
	// No renewal tells a paused holder that its lock has expired, so only the shards can stop it.
	locker, err := fencedlock.New(rdb, &fencedlock.Options{TTL: time.Hour, Hooks: hooks})
	check(t, err)
	t.Cleanup(func() { _ = locker.Close() })
	r := &replica{
		service: &service{locker: locker, directory: newPool(t, f.directory, new(atomic.Int64)), shards: map[string]*shard{}},
		pools:   map[string]*pgxpool.Pool{},
		dials:   map[string]*atomic.Int64{},
	}
	for name, url := range f.urls {
		r.dials[name] = new(atomic.Int64)
		r.pools[name] = newPool(t, url, r.dials[name])
		r.shards[name], err = newShard(name, r.pools[name])
		check(t, err)
	}
	return r
}

// bill is a job under the tenant's second lock name.
func (r *replica) bill(ctx context.Context, tenant string) error {
	return r.do(ctx, tenant, "billing/"+tenant, func(ctx context.Context, home *shard) error {
		_, err := home.db.Exec(ctx, "INSERT INTO invoice VALUES ($1, '2026-03-01')", tenant)
		return err
	})
}

func newPool(t *testing.T, url string, dials *atomic.Int64) *pgxpool.Pool {
	t.Helper()
	config, err := pgxpool.ParseConfig(url)
	check(t, err)
	config.ConnConfig.Tracer = stepTracer{}
	config.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		dials.Add(1)
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	check(t, err)
	t.Cleanup(pool.Close)
	return pool
}

type stepKey struct{}

// beforeEachStep returns a context whose requests to Postgres call hook before they are sent.
func beforeEachStep(ctx context.Context, hook func()) context.Context {
	return context.WithValue(ctx, stepKey{}, hook)
}

// stepTracer calls the hooks of beforeEachStep.
type stepTracer struct{}

func (stepTracer) step(ctx context.Context) context.Context {
	if hook, ok := ctx.Value(stepKey{}).(func()); ok {
		hook()
	}
	return ctx
}

func (s stepTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return s.step(ctx)
}

func (s stepTracer) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return s.step(ctx)
}

func (stepTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData)     {}
func (stepTracer) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (stepTracer) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

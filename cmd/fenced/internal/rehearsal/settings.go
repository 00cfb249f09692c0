package rehearsal

import (
	"context"
	"regexp"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/internal/remedy"
)

// warnOfSettings warns of settings that would harm a real service, but do not make the rehearsal
// fail.
func (r *rehearsal) warnOfSettings(ctx context.Context) {
	warn := func(name, text, advice string) {
		r.report(Event{Name: name, Outcome: Warning, Text: text, Remedy: advice})
	}
	if policy := r.evictionPolicy(ctx); policy != "" {
		warn("eviction", "maxmemory-policy is "+policy+", which evicts locks and counters", remedy.NoEviction)
	}
	if r.Service == nil {
		return
	}
	if r.Service.ConnectTimeout == 0 && hasSeveralHosts(&r.Service.Config) {
		warn("address", "the Postgres address has several hosts and no connect_timeout: this command gives up on a silent host, but a service waits for minutes",
			"add connect_timeout=2 to the address")
	}
	if r.poolerBreaksStatements(ctx) {
		warn("pooler", "a pooler shares sessions among clients and does not track prepared statements: this command uses none, but a service with this address fails",
			"add default_query_exec_mode=exec to the address, or use PgBouncer 1.21 or newer with max_prepared_statements above 0 and pgx's default mode")
	}
}

// hasSeveralHosts reports whether c names more than one server. Counting the fallbacks is not
// enough, because sslmode=prefer lists each host twice.
func hasSeveralHosts(c *pgconn.Config) bool {
	return slices.ContainsFunc(c.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.Host != c.Host || f.Port != c.Port })
}

// poolerBreaksStatements reports whether a connection pooler would break a service's prepared
// statements. It returns false if the test itself fails.
func (r *rehearsal) poolerBreaksStatements(ctx context.Context) bool {
	mode := r.Service.DefaultQueryExecMode
	if mode != pgx.QueryExecModeCacheStatement && mode != pgx.QueryExecModeDescribeExec {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, claimTimeout)
	defer cancel()
	conn, err := r.director.store.pool.Acquire(ctx)
	if err != nil {
		return false
	}
	defer conn.Release()
	if !r.sharesSessions(ctx, conn.Conn()) {
		return false
	}
	return mode == pgx.QueryExecModeDescribeExec || forwardsStatementName(ctx, conn.Conn(), r.id)
}

// sharesSessions reports whether a pooler shares server sessions among clients: either conn's
// backend PID changes between queries, or a second client gets the same PID.
func (r *rehearsal) sharesSessions(ctx context.Context, conn *pgx.Conn) bool {
	const query = "select pg_backend_pid()"
	const rounds = 5
	var first int64
	if conn.QueryRow(ctx, query).Scan(&first) != nil || first == int64(conn.PgConn().PID()) { // equal PIDs mean that there is no pooler
		return false
	}
	other, err := pgx.ConnectConfig(ctx, r.Postgres.ConnConfig)
	if err != nil {
		return false
	}
	defer func() { _ = other.Close(ctx) }()
	for range rounds {
		var theirs, ours int64
		if other.QueryRow(ctx, query).Scan(&theirs) != nil || conn.QueryRow(ctx, query).Scan(&ours) != nil {
			return false
		}
		if theirs == first || ours != first {
			return true
		}
	}
	return false
}

// forwardsStatementName detects a pooler without support for prepared statements. A pooler that
// supports them renames each statement. So we prepare a statement, and report whether the server
// knows it by our name.
func forwardsStatementName(ctx context.Context, conn *pgx.Conn, name string) (forwarded bool) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), claimTimeout)
	defer cancel()
	// Use a transaction, so that the pooler keeps us on one server session.
	_ = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "select set_config('idle_in_transaction_session_timeout', $1, true)", idleTimeout.String()); err != nil {
			return err
		}
		if _, err := conn.PgConn().Prepare(ctx, name, "select 1", nil); err != nil {
			return err
		}
		defer func() { _ = conn.PgConn().Deallocate(ctx, name) }()
		return tx.QueryRow(ctx, "select exists (select from pg_prepared_statements where name = $1)", name).Scan(&forwarded)
	})
	return forwarded
}

// memoryInfo is a Lua script that returns INFO memory. It checks the permission first, so that
// Redis 7 logs no ACL denial.
const memoryInfo = `if redis.acl_check_cmd and not redis.acl_check_cmd('info', 'memory') then return '' end return redis.call('info', 'memory')`

var (
	hasMemoryLimit = regexp.MustCompile(`(?m)^maxmemory:[1-9]`)
	evictingPolicy = regexp.MustCompile(`(?m)^maxmemory_policy:((?:allkeys|volatile)-\w+)`)
)

// evictionPolicy returns the maxmemory-policy of a Redis server that may evict keys. It returns ""
// if it finds no such server.
func (r *rehearsal) evictionPolicy(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	found := make(chan string, 1)
	ask := func(ctx context.Context, server *redis.Client) {
		info, _ := server.Eval(ctx, memoryInfo, nil).Text()
		if m := evictingPolicy.FindStringSubmatch(info); m != nil && hasMemoryLimit.MatchString(info) {
			select {
			case found <- m[1]:
			default:
			}
		}
	}
	eachClient(ctx, r.director.clients, func(client redis.UniversalClient) {
		switch c := client.(type) {
		case *redis.ClusterClient:
			_ = c.ForEachMaster(ctx, func(ctx context.Context, primary *redis.Client) error {
				ask(ctx, primary)
				return nil
			})
		case *redis.Client:
			ask(ctx, c)
		}
	})
	select {
	case policy := <-found:
		return policy
	default:
		return ""
	}
}

// eachClient calls fn for all clients concurrently. It returns as soon as ctx ends, because a
// go-redis call in flight ignores cancellation.
func eachClient(ctx context.Context, clients []redis.UniversalClient, fn func(redis.UniversalClient)) {
	var wg sync.WaitGroup
	for _, client := range clients {
		wg.Go(func() { fn(client) })
	}
	done := make(chan struct{})
	go func() {
		wg.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

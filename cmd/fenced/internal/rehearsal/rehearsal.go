// Package rehearsal implements "fenced rehearse". [Play] simulates failures on a user's own Redis
// and Postgres, and [Watch] observes a real failover that an operator triggers.
//
// An actor simulates one process of a service. The canary is a test lock that Watch holds
// throughout. A scratch resource is a lock name that only one rehearsal uses.
//
// A rehearsal harms only its own connections and resources. All its keys, channels and resources
// contain a random ID, and it needs no rights beyond those of a service.
package rehearsal

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/cmd/fenced/internal/explain"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

// ErrFailed says that an [Event] had the outcome [Failed] or [Unknown].
var ErrFailed = errors.New("the rehearsal has failed")

const (
	// maxLease caps the TTL of locks whose expiry a rehearsal may have to wait for.
	maxLease = 2 * time.Second
	// claimTimeout is long enough for a claim to evict a hung transaction. Keep it below
	// idleTimeout. Otherwise Postgres would end the transaction by itself, and the claim would
	// succeed even if eviction is broken.
	claimTimeout = 5 * time.Second
	// idleTimeout makes Postgres end our open transaction if this process is suspended. It must not
	// fire during a simulated takeover, which takes up to maxLease plus claimTimeout.
	idleTimeout = 10 * time.Second
	// stepTimeout bounds the set-up and each scenario.
	stepTimeout = 30 * time.Second
)

// Config specifies which servers a rehearsal tests, and where it reports its results.
type Config struct {
	// OpenRedis returns a new client, or one for each server of a quorum. The caller closes them,
	// even after an error. A non-nil wrap is applied to each connection, above TLS.
	OpenRedis func(ctx context.Context, wrap func(net.Conn) net.Conn) ([]redis.UniversalClient, error)
	Quorum    bool
	// Lock holds the Locker options that the user's real services run with.
	Lock fencedlock.Options
	// Postgres may be nil. A store in memory then checks the fences.
	Postgres *pgxpool.Config
	// Service is the Postgres address as a user's service would parse it, without this command's
	// defaults.
	Service *pgx.ConnConfig
	// Report is called for one event at a time. An error ends the rehearsal.
	Report func(Event) error
}

// rehearsal is the state that the actors of one run share.
type rehearsal struct {
	Config
	id       string
	lease    time.Duration
	memStore *memstore.Store
	// director holds the connections for set-up, [Watch] and clean-up. No faults are injected into
	// them. The clean-up reuses these connections because, after a failover, they have already
	// found the new primary.
	director  *actor
	routes    routeTracker // tracks which server receives director's Redis requests
	names     []string     // every resource name in use, for the clean-up
	claimed   sync.Map     // set of resource names that we have tried to claim in Postgres
	lockedOut bool         // Redis rejected our address or user, so the clean-up is expected to fail too
	stop      context.CancelFunc

	mu        sync.Mutex
	failed    bool
	reportErr error
}

// run sets up, calls fn, and cleans up even if ctx has ended.
func run(ctx context.Context, config Config, fn func(*rehearsal, context.Context)) error {
	var id [8]byte
	_, _ = rand.Read(id[:]) // never fails
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	r := &rehearsal{Config: config, id: fmt.Sprintf("rehearsal-%x", id), memStore: memstore.New(), stop: stop}
	r.Lock.Prefix = cmp.Or(r.Lock.Prefix, fencedlock.DefaultPrefix) + r.id + ":"
	r.Lock.TTL = cmp.Or(r.Lock.TTL, fencedlock.DefaultTTL)
	r.Lock.ClaimTimeout = claimTimeout
	r.Lock.CounterTTL = time.Minute // so that the counters expire soon if we are killed before the clean-up
	r.lease = min(r.Lock.TTL, maxLease)

	var err error
	if r.director, err = r.newActor(ctx, r.routes.wrap, nil); err != nil {
		return err
	}
	defer r.director.close()
	if r.setUp(ctx) {
		r.warnOfSettings(ctx)
		fn(r, ctx)
	}
	r.cleanUp(context.WithoutCancel(ctx))
	if r.failed {
		return ErrFailed
	}
	return r.reportErr
}

// setUp runs one trial job, and reports whether it worked. A problem such as a missing privilege is
// thus reported once, and not by every scenario.
func (r *rehearsal) setUp(ctx context.Context) bool {
	step, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	err := r.director.store.check(step)
	if err == nil {
		r.connect(step, r.director.clients...)
		err = r.director.runJob(step, r.scratchName(mainSuffix))
	}
	switch {
	case ctx.Err() != nil:
		return false
	case err != nil:
		err = r.explainAddress(step, err)
		r.lockedOut = isLockedOut(err)
		r.report(eventOf("setup", err))
		return false
	case r.Postgres == nil:
		r.report(Event{
			Name: "setup", Outcome: Passed, Text: "a job ran under the name " + r.id + "; no database was named, so a store in memory checks the fences",
			Remedy: "name it with --postgres or FENCED_POSTGRES",
		})
	default:
		r.report(Event{Name: "setup", Outcome: Passed, Text: "a guarded job ran under the name " + r.id})
	}
	return true
}

// explainAddress returns a clearer error if err was caused by a missing or wrong master_name in a
// Redis Sentinel address.
func (r *rehearsal) explainAddress(ctx context.Context, err error) error {
	if explain.RedisSaid(err, "unknown command") && r.director.clients[0].Do(ctx, "sentinel", "masters").Err() == nil {
		return explain.ErrSentinel
	}
	return explain.AsUnknownMaster(err)
}

// isLockedOut reports whether an acquire failed for a reason that retries cannot fix. For example,
// the Redis user lacks a permission, or the address points to a replica.
func isLockedOut(err error) bool {
	refusal, ok := errors.AsType[*fencedlock.ConfigError](err)
	outage, isOutage := errors.AsType[*fencedlock.UnavailableError](err)
	refused := ok && refusal.Op == "acquire"
	atReplica := isOutage && outage.Op == "acquire" && explain.RedisSaid(err, "READONLY")
	return refused || atReplica || errors.Is(err, explain.ErrSentinel) || errors.Is(err, explain.ErrUnknownMaster)
}

// mainSuffix makes scratchName return the rehearsal's main resource. Reuse that resource where
// possible, so that a rehearsal that is killed leaves few marks behind.
const mainSuffix = ""

// scratchName returns the name of a temporary resource, and registers it for deletion at the end.
// It is not safe for concurrent use.
//
// If the resource will be claimed, its name must satisfy the SQL function fencedstore.is_scratch,
// or its mark cannot be deleted.
func (r *rehearsal) scratchName(suffix string) string {
	r.names = append(r.names, r.id+suffix)
	return r.id + suffix
}

// key returns the Redis key of the given kind, such as "lock", that fencedlock uses for name. A
// rehearsal's names need no escaping.
func (r *rehearsal) key(name, kind string) string { return r.Lock.Prefix + "{" + name + "}:" + kind }

func (r *rehearsal) report(e Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e.Time.IsZero() {
		e.Time = time.Now()
	}
	e.Text = strings.ReplaceAll(e.Text, "Options.ClaimTimeout", claimTimeout.String())
	if e.Outcome == Failed || e.Outcome == Unknown {
		r.failed = true
	}
	if r.reportErr == nil {
		r.reportErr = r.Report(e)
		if r.reportErr != nil {
			r.stop()
		}
	}
}

// Package rehearsal plays failures on a user's own Redis and Postgres, and watches those that an
// operator causes.
//
// It harms only its own connections and names. All its keys, channels and resources contain a
// random ID, and it needs no rights beyond those of a service.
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
	// maxLease keeps short the waits for a lease to end.
	maxLease = 2 * time.Second
	// claimTimeout leaves time for an eviction, and is below the idle timeout that replaces one.
	claimTimeout = 5 * time.Second
	// idleTimeout ends a transaction of a stopped rehearsal. It outlasts a lease and a claim.
	idleTimeout = 10 * time.Second
	// stepTimeout bounds the set-up and each scenario.
	stepTimeout = 30 * time.Second
)

// Config names the servers, and receives the events.
type Config struct {
	// OpenRedis returns new clients, also with an error: one, or one for each server of a quorum.
	// Unless wrap is nil, they pass their connections through it, above TLS.
	OpenRedis func(ctx context.Context, wrap func(net.Conn) net.Conn) ([]redis.UniversalClient, error)
	Quorum    bool
	// Lock has the options of the user's services.
	Lock fencedlock.Options
	// Postgres may be nil. A store in memory then checks the fences.
	Postgres *pgxpool.Config
	// Service is the same address as a service reads it, without the defaults of the command.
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
	// director watches, and deletes keys and marks: its connections have no faults, and have followed
	// any failover.
	director  *actor
	routes    routeTracker // of the director
	names     []string     // all that were handed out
	claimed   sync.Map     // the set of names that may have a mark
	lockedOut bool         // Redis refused the first acquire, so it has no key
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
	r.Lock.CounterTTL = time.Minute // in case this process is killed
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

// setUp runs one job, so that a missing right is reported once.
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

// explainAddress replaces the errors that hide a wrong address of Sentinel.
func (r *rehearsal) explainAddress(ctx context.Context, err error) error {
	if explain.RedisSaid(err, "unknown command") && r.director.clients[0].Do(ctx, "sentinel", "masters").Err() == nil {
		return explain.ErrSentinel
	}
	return explain.Sentinels(err)
}

// isLockedOut reports whether Redis has refused an acquire for good.
func isLockedOut(err error) bool {
	refusal, ok := errors.AsType[*fencedlock.ConfigError](err)
	outage, isOutage := errors.AsType[*fencedlock.UnavailableError](err)
	refused := ok && refusal.Op == "acquire"
	atReplica := isOutage && outage.Op == "acquire" && explain.RedisSaid(err, "READONLY")
	return refused || atReplica || errors.Is(err, explain.ErrSentinel) || errors.Is(err, explain.ErrUnknownMaster)
}

// mainSuffix serves every purpose that it can: before schema 9, a service's role cannot delete marks.
const mainSuffix = ""

// scratchName returns a scratch resource, and notes it for the clean-up. It is not safe for concurrent use.
// A name that is claimed must satisfy fencedstore.is_scratch.
func (r *rehearsal) scratchName(suffix string) string {
	r.names = append(r.names, r.id+suffix)
	return r.id + suffix
}

// key returns one of the Redis keys of a scratch resource, which has nothing to escape.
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

// sleep returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

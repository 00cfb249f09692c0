package nesting_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// Each case writes to a store under two locks. One lock, the "anchor", is always valid. The other,
// the "subject", is the lock under test: the store must not overlook it.

// route is the kind of Claimer through which the lock under test is claimed.
type route string

const (
	direct        route = "the store itself"
	embedded      route = "an embedded store"
	decorated     route = "a decorated store"
	otherPool     route = "another pool"
	service       route = "a service"
	otherDatabase route = "another database"
)

// place says where the lock under test is acquired.
type place string

const (
	outside      place = "outside the anchor"
	inside       place = "inside the anchor"
	apart        place = "in a context that lacks the anchor"
	afterRead    place = "in a transaction that has read"
	afterPrepare place = "in a transaction that has only prepared"
)

// state is the condition of the lock under test at the time of the write.
type state string

const (
	healthy   state = "healthy"
	overtaken state = "overtaken"
	markLost  state = "overtaken, and its mark is lost"
)

var levels = []sql.IsolationLevel{sql.LevelReadUncommitted, sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable}

// exception is a documented case in which a stale holder can commit. Its value is a quote from
// docs/locks.md or docs/internals/drivers.md.
type exception string

const (
	lacksStore   exception = "has no store on that database"
	unknownStore exception = "has lost a lock's mark"
	noStore      exception = "calls that take a fence"
)

type cell struct {
	*site
	source  source
	route   route
	claimer fencedstore.Claimer
	place   place
	state   state
	style   style
	level   sql.IsolationLevel // set only if the lock is taken inside a transaction
}

func (c cell) inTx() bool { return c.place == afterRead || c.place == afterPrepare }

// isRequired reports whether this database must have a claim for the lock under test. If so, a
// missing claim fails the write. If not, a missing claim is ignored.
func (c cell) isRequired() bool {
	if c.route == direct && c.source.listsStore {
		return c.style != withoutStore
	}
	isInnermost := c.inTx() || (c.place == inside && c.style != withOwnLock)
	readsContext := c.style == fromContext || c.style == withOwnLock
	return isInnermost && readsContext && !c.source.hasLease
}

func (c cell) hasOldSnapshot() bool {
	if c.isMySQL {
		return c.place == afterRead && c.level == sql.LevelRepeatableRead
	}
	return c.inTx() && c.level >= sql.LevelRepeatableRead
}

// exception returns the documented reason why the write skips the lock under test, or "".
func (c cell) exception() exception {
	switch {
	case c.isRequired():
		return ""
	case c.route == otherDatabase:
		return lacksStore
	case c.state == markLost && c.style == withoutStore:
		return noStore
	case c.state == markLost:
		return unknownStore
	}
	return ""
}

// refusal returns the error that the write must get, according to the docs of postgres.Store.InTx
// and package mysql.
func (c cell) refusal() error {
	hiddenOnPostgres := c.hasOldSnapshot() && !c.isMySQL
	switch {
	case c.exception() != "":
		return nil
	case hiddenOnPostgres && c.place == afterPrepare && c.db != nil && c.isRequired():
		return fencedstore.ErrNotClaimed
	case hiddenOnPostgres:
		return fencedstore.ErrInvalidArgument
	case c.route == otherDatabase || c.state == markLost:
		return fencedstore.ErrNotClaimed
	case c.state == overtaken:
		return fencedstore.ErrStale
	case c.hasOldSnapshot():
		return fencedstore.ErrInvalidArgument
	}
	return nil
}

func TestExceptionsAreDocumented(t *testing.T) {
	t.Parallel()
	pages := string(must(os.ReadFile("../../docs/locks.md"))(t)) + string(must(os.ReadFile("../../docs/internals/drivers.md"))(t))
	for _, e := range []exception{lacksStore, unknownStore, noStore} {
		if !strings.Contains(pages, string(e)) {
			t.Errorf("the pages do not mention %q", e)
		}
	}
}

func TestEveryLockGuardsEveryWrite(t *testing.T) {
	clients := allClients
	// Skip the drivers "postgres" and "pg" by default. They use the same wrapper code as "pgx".
	if !testenv.Full() {
		clients = []string{"redis", "mysql", "pgxpool", "pgx"}
	}
	forEach(t, clients, func(t *testing.T, s *site) {
		t.Helper()
		routes := map[route]fencedstore.Claimer{
			direct:        s.store,
			embedded:      s.embedded,
			decorated:     &struct{ fencedstore.Claimer }{s.store},
			otherPool:     s.otherPool,
			service:       s.newService(t),
			otherDatabase: s.otherDatabase,
		}
		for _, source := range sources {
			t.Run(source.name, func(t *testing.T) {
				for route, claimer := range routes {
					c := cell{site: s, source: source, route: route, claimer: claimer}
					c.runNested(t)
					c.runInTransactions(t)
				}
			})
		}
	})
}

func (c cell) runNested(t *testing.T) {
	t.Helper()
	c.place = outside
	check(t, c.source.hold(c.site, t.Context(), c.claimer, func(ctx context.Context, subject fencedstore.Fence) error {
		return c.lock(ctx, c.store, func(ctx context.Context, anchor fencedstore.Fence) error {
			c.runCalls(ctx, t, anchor, subject)
			return nil
		})
	}))
	c.place = inside
	check(t, c.lock(t.Context(), c.store, func(ctx context.Context, anchor fencedstore.Fence) error {
		return c.source.hold(c.site, ctx, c.claimer, func(ctx context.Context, subject fencedstore.Fence) error {
			c.runCalls(ctx, t, anchor, subject)
			return nil
		})
	}))
	c.place = apart
	check(t, c.lock(t.Context(), c.store, func(_ context.Context, anchor fencedstore.Fence) error {
		return c.source.hold(c.site, t.Context(), c.claimer, func(ctx context.Context, subject fencedstore.Fence) error {
			c.runCalls(ctx, t, anchor, subject)
			return nil
		})
	}))
}

func (c cell) runCalls(ctx context.Context, t *testing.T, anchor, subject fencedstore.Fence) {
	t.Helper()
	calls := slices.Clone(c.calls)
	for _, tr := range c.transactions {
		for _, level := range levels {
			calls = append(calls, tr.at(level))
		}
	}
	for _, c.state = range []state{healthy, overtaken, markLost} {
		c.harm(t, subject)
		for _, call := range calls {
			needsAnchorInContext := call.style == fromContext || call.style == withOwnLock
			if c.place == apart && needsAnchorInContext {
				continue
			}
			c.style = call.style
			c.judge(t, call.name, func(id int64) error { return call.write(ctx, anchor, id) })
		}
	}
}

func (c cell) runInTransactions(t *testing.T) {
	t.Helper()
	check(t, c.lock(t.Context(), c.store, func(ctx context.Context, anchor fencedstore.Fence) error {
		for _, tr := range c.transactions {
			c.style = tr.style
			for _, c.level = range levels {
				for _, c.state = range []state{healthy, overtaken} {
					c.runInTransaction(ctx, t, tr, anchor)
				}
			}
		}
		return nil
	}))
}

func (c cell) runInTransaction(ctx context.Context, t *testing.T, tr transaction, anchor fencedstore.Fence) {
	t.Helper()
	name := tr.at(c.level).name
	lockAndWrite := func(ctx context.Context, tx openTx, id int64) error {
		return c.source.hold(c.site, ctx, c.claimer, func(ctx context.Context, subject fencedstore.Fence) error {
			c.harm(t, subject)
			return tx.exec(ctx, insert(id))
		})
	}
	c.place = afterRead
	c.judge(t, name, func(id int64) error {
		return tr.run(ctx, anchor, c.level, func(ctx context.Context, tx openTx) error {
			check(t, tx.exec(ctx, read))
			return lockAndWrite(ctx, tx, id)
		})
	})
	// The next case begins its transaction without a fence. InTx and DoTx cannot do that: they
	// check their fence at once.
	if tr.style != fromContext {
		return
	}
	c.place = afterPrepare
	c.judge(t, name, func(id int64) error {
		return tr.run(t.Context(), anchor, c.level, func(unfenced context.Context, tx openTx) error {
			check(t, tx.prepare(unfenced, insert(-id)))
			return lockAndWrite(ctx, tx, id)
		})
	})
}

func (c cell) harm(t *testing.T, subject fencedstore.Fence) {
	t.Helper()
	switch c.state {
	case healthy:
	case overtaken:
		overtake(t, c.claimer, subject)
	case markLost:
		c.loseMark(subject.Resource)
	}
}

func (c cell) judge(t *testing.T, call string, write func(id int64) error) {
	t.Helper()
	c.want(t, fmt.Sprintf("%s, claimed through %s, %s, %s", call, c.route, c.place, c.state), c.refusal(), write)
}

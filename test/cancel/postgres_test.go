package cancel_test

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/binary"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/internal/testenv"
)

func isCancelRequest(request []byte) bool {
	const cancelRequestCode = 80877102
	return len(request) >= 16 && binary.BigEndian.Uint32(request[4:]) == cancelRequestCode
}

func isCommit(request []byte) bool {
	return bytes.Contains(bytes.ToLower(request), []byte("commit\x00"))
}

// isWaiting reports whether a statement that is like pattern waits for a standby.
func (d *database) isWaiting(pattern string) bool {
	return ask(d.t, d.admin, "select exists (select from pg_stat_activity where wait_event = 'SyncRep' and query like $1)")(pattern)
}

// requireStandby sets synchronous_standby_names, until reset is called.
func (d *database) requireStandby(name string) (reset func()) {
	d.exec("alter system set synchronous_standby_names = '" + name + "'")
	d.exec("select pg_reload_conf()")
	return func() {
		d.exec("alter system reset synchronous_standby_names")
		d.exec("select pg_reload_conf()")
	}
}

// loseStandby makes commits wait for a standby, until catchUp is called.
func (d *database) loseStandby() (catchUp func()) {
	catchUp = d.requireStandby("missing")
	// The server's processes take the setting over one by one, so commit until a commit really waits.
	ctx, cancel := context.WithCancel(d.t.Context())
	awaitProbe := start(d.t, func() (err error) {
		for err == nil && ctx.Err() == nil {
			_, err = d.admin.ExecContext(ctx, "insert into item values (random())")
		}
		return err
	})
	testenv.Eventually(d.t, patience, "the probe waits", func() bool { return d.isWaiting("%") })
	cancel()
	_ = awaitProbe()
	testenv.Eventually(d.t, patience, "the probe has ended", func() bool { return !d.isWaiting("%") })
	return catchUp
}

// cancelInStandbyWait cancels a write whose commit waits for a standby, and then calls afterCancel.
func cancelInStandbyWait(t *testing.T, d *database, w *way, afterCancel func(catchUp func())) result {
	t.Helper()
	w.warmUp(t)
	claimed := make(chan context.CancelFunc)
	mayWrite := make(chan struct{})
	await := start(t, func() result {
		return w.try(t, func(held context.Context, _ string) (context.Context, context.CancelFunc) {
			ctx, cancel := context.WithCancel(held)
			claimed <- cancel
			<-mayWrite
			return ctx, cancel
		})
	})
	cancel := <-claimed
	catchUp := d.loseStandby()
	defer catchUp()
	close(mayWrite)
	testenv.Eventually(t, patience, "the commit waits", func() bool { return d.isWaiting("%") })
	cancel()
	afterCancel(catchUp)
	return await()
}

// A cancel request ends the wait for a standby, and Postgres then reports success.
func TestCanceledCommitSucceedsOnlyWithItsStandby(t *testing.T) {
	testenv.SkipIfShort(t)
	server := testenv.NewPostgres(t, "-c", "fsync=off")
	address := server.DirectURL(schema.NewDatabase(t, server))
	for name, open := range postgresWays() {
		t.Run(name, func(t *testing.T) {
			d := connect(t, address)
			w := open(d)
			wantSpent(t, cancelInStandbyWait(t, d, w, func(func()) {}))

			_, getsCancelRequest := loneWays[name]
			r := cancelInStandbyWait(t, d, w, func(catchUp func()) {
				if getsCancelRequest {
					testenv.Eventually(t, patience, "a second commit waits", func() bool { return d.isWaiting("%lo_create%") })
				}
				hold()
				catchUp()
			})
			must(t, r.err)
			w.wantTrue(t, r)
		})
	}
}

// delayCancelRequest lets a blocked write of w finish just when its cancel request reaches proxy. That
// request then stays in proxy until deliver is called.
func delayCancelRequest(t *testing.T, w *way, proxy *testenv.Proxy) (r result, deliver func()) {
	t.Helper()
	delivered := make(chan struct{})
	deliver = sync.OnceFunc(func() { close(delivered) })
	t.Cleanup(deliver)
	w.warmUp(t)
	r = w.try(t, func(held context.Context, key string) (context.Context, context.CancelFunc) {
		unblock := w.block(key)
		proxy.OnRequest(func(request []byte) {
			if isCancelRequest(request) {
				unblock()
				<-delivered
			}
		})
		return context.WithTimeout(held, 200*time.Millisecond)
	})
	return r, deliver
}

func TestLateCancelRequestMissesTheNextUser(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	pool := d.pool(func(config *pgxpool.Config) { config.MaxConns = 1 })
	r, deliver := delayCancelRequest(t, d.execOn(pool), d.proxy)
	wantSpent(t, r) // the request could have ended a wait for a standby

	const sleep = "select pg_sleep(1)"
	await := start(t, func() error { return errorOf(pool.Exec(t.Context(), sleep)) })
	isRunning := ask(t, d.admin, "select exists (select from pg_stat_activity where datname = current_database() and query = $1)")
	testenv.Eventually(t, patience, "the next statement runs", func() bool { return isRunning(sleep) })
	deliver()
	must(t, await())
}

// PgBouncer 1.18 crashes if the sender of a cancel request hangs up before Postgres has answered.
func TestCancelRequestIsAwaitedBehindPgBouncer(t *testing.T) {
	t.Parallel()
	behind := newDatabase(t)
	bouncer := testenv.NewPgBouncer(t, behind.url, "pool_mode = transaction")
	d := *behind
	d.url = bouncer.URL(t, behind.url)
	var lastDial atomic.Pointer[context.Context]
	w := d.execOn(d.pool(func(config *pgxpool.Config) {
		config.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec
		config.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			lastDial.Store(&ctx)
			return new(net.Dialer).DialContext(ctx, network, addr)
		}
	}))
	w.wantTrue(t, w.try(t, w.whileBlocked))

	r, deliver := delayCancelRequest(t, w, behind.proxy)
	wantSpent(t, r)
	// The crash depends on timing, so also look at the context of the cancel request's connection.
	if err := (*lastDial.Load()).Err(); err != nil {
		t.Errorf("the cancel request has ended with its call: %v", err)
	}
	hold()
	deliver()
	w.wantTrue(t, w.try(t, w.whileBlocked))
	w.warmUp(t)
}

// cancelDropper is a connection that loses a cancel request while drops returns true.
type cancelDropper struct {
	net.Conn
	drops func() bool
}

func (c cancelDropper) Write(request []byte) (int, error) {
	if isCancelRequest(request) && c.drops() {
		return len(request), c.Close()
	}
	return c.Conn.Write(request)
}

// Postgres drops a cancel request between two statements of a batch, and a second PgBouncer drops it too.
func TestDroppedCancelRequestIsRepeated(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	var requests atomic.Int32
	w := d.execOn(d.pool(func(config *pgxpool.Config) {
		config.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			return cancelDropper{conn, func() bool { return requests.Add(1) <= 2 }}, err
		}
	}))
	r := w.try(t, w.whileBlocked)
	w.wantTrue(t, r)
	if !errors.Is(r.err, context.DeadlineExceeded) {
		t.Errorf("got %v, want context.DeadlineExceeded", r.err)
	}
	sent := requests.Load()
	for range 5 {
		hold()
	}
	if late := requests.Load() - sent; late != 0 {
		t.Errorf("%d cancel requests were sent after the call had returned", late)
	}
}

func TestWriteInTheQueueOfPgBouncerIsCanceled(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	bouncer := testenv.NewPgBouncer(t, d.url, "pool_mode = transaction", "default_pool_size = 1")
	d.url = bouncer.URL(t, d.url)
	pool := d.pool(func(config *pgxpool.Config) {
		config.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec
		config.MinConns = 2 // one for the write, and one for the transaction that occupies the server
	})
	w := d.execOn(pool)
	w.warmUp(t)
	r := w.try(t, func(held context.Context, key string) (context.Context, context.CancelFunc) {
		occupant, err := pool.Begin(held)
		must(t, err)
		ctx, cancel := w.whileBlocked(held, key)
		// The first cancel request comes 100 ms after the deadline, while the write is still in the queue.
		time.AfterFunc(400*time.Millisecond, func() { _ = occupant.Rollback(held) })
		return ctx, cancel
	})
	w.wantTrue(t, r)
}

// succeedDespiteCancel makes a blocked write of w finish just before its cancel request arrives.
func succeedDespiteCancel(t *testing.T, d *database, w *way) result {
	t.Helper()
	w.warmUp(t)
	defer d.proxy.OnRequest(nil)
	return w.try(t, func(held context.Context, key string) (context.Context, context.CancelFunc) {
		unblock := w.block(key)
		d.proxy.OnRequest(func(request []byte) {
			if isCancelRequest(request) {
				unblock()
				testenv.Eventually(t, patience, "the write is committed", func() bool { return w.isWritten(key) })
			}
		})
		return context.WithTimeout(held, 200*time.Millisecond)
	})
}

// withoutLargeObjects returns a way whose role may neither call lo_create nor run a DO block.
func (d *database) withoutLargeObjects() *way {
	d.exec(`create role app; revoke execute on function lo_create from public; revoke usage on language plpgsql from public;
		grant all on item to app; grant usage on schema fencedstore to app;
		grant all on all tables in schema fencedstore to app; grant all on all functions in schema fencedstore to app`)
	return d.execOn(d.pool(func(config *pgxpool.Config) { config.ConnConfig.RuntimeParams["role"] = "app" }))
}

func TestCanceledCommitNeedsLargeObjectsOnlyForAStandby(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	primary := testenv.NewPrimary(t)
	d := connect(t, primary.DirectURL(schema.NewDatabase(t, primary)))
	w := d.withoutLargeObjects()
	r := succeedDespiteCancel(t, d, w)
	must(t, r.err)
	w.wantTrue(t, r)

	testenv.NewStandby(t, primary)
	defer d.requireStandby("standby")()
	isInState := ask(t, d.admin, "select exists (select from pg_stat_replication where sync_state = $1)")
	testenv.Eventually(t, patience, "the standby is synchronous", func() bool { return isInState("sync") })
	wantSpent(t, succeedDespiteCancel(t, d, w)) // nothing proves that the standby has the commit

	d.exec("grant execute on function lo_create to app")
	r = succeedDespiteCancel(t, d, w)
	must(t, r.err)
	w.wantTrue(t, r)
}

func TestWriteThatWaitsForAWrappedPoolIsNotSentLater(t *testing.T) {
	for name, open := range map[string]func(*database, *pgxpool.Pool) *way{
		"wrapper": func(d *database, pool *pgxpool.Pool) *way { return d.execOn(wrappedPool{pool}) },
		"Queue on a Repo": func(d *database, pool *pgxpool.Pool) *way {
			return onQueue(d, d.store(pool).RepoWith(nil), postpone)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDatabase(t)
			pool := d.pool(func(config *pgxpool.Config) { config.MaxConns = 1 })
			w := open(d, pool)
			r := w.try(t, func(held context.Context, _ string) (context.Context, context.CancelFunc) {
				only, err := pool.Acquire(held)
				must(t, err)
				ctx, cancel := context.WithCancel(held)
				time.AfterFunc(50*time.Millisecond, func() {
					cancel()
					only.Release()
				})
				return ctx, cancel
			})
			w.wantUnsent(t, r)
		})
	}
}

// database/sql drops the rows of a query whose context has ended, although its write is committed.
func TestCommittedQueryNeverReadsAsRolledBack(t *testing.T) {
	for name, connector := range connectors {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDatabase(t)
			w := d.onSQL(connector(d), func(ctx context.Context, db *sql.DB, query, key string) error {
				return db.QueryRowContext(ctx, query+" returning key", key).Scan(new(string))
			})
			for _, isTimeout := range []bool{false, true} {
				w.warmUp(t)
				r := w.try(t, func(held context.Context, _ string) (context.Context, context.CancelFunc) {
					ctx, cancel := context.WithTimeout(held, time.Second)
					d.proxy.OnRequest(func(request []byte) {
						if isCommit(request) && !isTimeout {
							cancel()
						}
						if isCommit(request) {
							<-ctx.Done()
						}
					})
					return ctx, func() {
						d.proxy.OnRequest(nil)
						cancel()
					}
				})
				wantSpent(t, r) // a retry would write twice
				if !errors.Is(r.err, r.ctxErr) || !w.isWritten(r.key) {
					t.Errorf("got %v, want %v and a committed write", r.err, r.ctxErr)
				}
			}
		})
	}
}

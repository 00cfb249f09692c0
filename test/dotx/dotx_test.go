//nolint:thelper // the functions given to forEach are subtests
package dotx_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/lib/pq"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

// outcome runs call, and summarizes its error or panic as a string that tests can compare.
func outcome(call func() error) (text string) {
	defer func() {
		if p := recover(); p != nil {
			text = fmt.Sprint("panic: ", p)
		}
	}()
	err := call()
	text = fmt.Sprint("failed: ", err != nil)
	for _, class := range []error{errWork, context.Canceled, fencedstore.ErrInvalidArgument, fencedstore.ErrUnknownOutcome, fencedstore.ErrNoFence} {
		text += fmt.Sprint(" ", errors.Is(err, class))
	}
	return text + " " + sqlState(err)
}

func afterDeposit(then work) work {
	return func(ctx context.Context, tx handle) error {
		if err := tx.exec(ctx, deposit); err != nil {
			return err
		}
		return then(ctx, tx)
	}
}

func TestEndsAsATransactionUnderDoMany(t *testing.T) {
	cases := map[string]struct {
		work work
		// The numbers of deposits that are committed.
		onPostgres, onMySQL int
	}{
		"commit":    {statements(deposit), 1, 1},
		"no write":  {statements(balance), 0, 0},
		"error":     {afterDeposit(func(context.Context, handle) error { return errWork }), 0, 0},
		"panic":     {afterDeposit(func(context.Context, handle) error { panic("boom") }), 0, 0},
		"bad SQL":   {statements(deposit, duplicate), 0, 0},
		"swallowed": {afterDeposit(func(ctx context.Context, tx handle) error { _ = tx.exec(ctx, duplicate); return nil }), 0, 1},
		"rollback":  {afterDeposit(func(ctx context.Context, tx handle) error { return tx.rollback(ctx) }), 0, 0},
		"COMMIT":    {statements(deposit, "COMMIT", deposit), 0, 0},
		"savepoint": {statements(deposit, "SAVEPOINT s", deposit, "ROLLBACK TO s", deposit), 2, 2},
		"isolation": {statements("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", deposit), 1, 0},
		"deferred":  {statements(deposit, "CREATE TABLE d (n int UNIQUE INITIALLY DEFERRED)", "INSERT INTO d VALUES (1), (1)"), 0, 0},
	}
	forEach(t, allWays, func(t *testing.T, w way) {
		s, want := w.newSite(t), 100
		c := s.open(t, w, config{})
		for name, job := range cases {
			deposits := job.onPostgres
			if w.isMySQL() {
				deposits = job.onMySQL
			}
			for _, names := range [][]string{one, two} {
				got := outcome(func() error { return c.doTx(t.Context(), names, job.work) })
				underDo := outcome(func() error { return c.do(t.Context(), names, job.work) })
				want += 2 * deposits
				if sum := s.query(t, balance); got != underDo || sum != fmt.Sprint(want) {
					t.Fatalf("%s on %v: got %q and the balance %s, want %q and %d", name, names, got, sum, underDo, want)
				}
			}
		}
	})
}

func TestFunctionThatCommitsItselfIsNotMisreported(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		must(t, c.doTx(t.Context(), one, afterDeposit(func(ctx context.Context, tx handle) error {
			defer func() { _ = tx.rollback(ctx) }()
			return tx.commit(ctx)
		})))
		err := c.doTx(t.Context(), one, afterDeposit(func(ctx context.Context, tx handle) error {
			return errors.Join(tx.commit(ctx), errWork)
		}))
		if _, ok := errors.AsType[*fencedstore.CallbackError](err); !ok || !errors.Is(err, errWork) {
			t.Errorf("got %v, want a CallbackError", err)
		}
		s.wantBalance(t, "102")
	})
}

func TestCancelledJobIsRolledBack(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		err := c.doTx(ctx, one, afterDeposit(func(context.Context, handle) error { cancel(); return nil }))
		if !errors.Is(err, context.Canceled) || errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Errorf("got %v, want only context.Canceled", err)
		}
		must(t, c.doTx(t.Context(), one, statements(deposit)))
		s.wantBalance(t, "101")
	})
}

// Redis loses the lock before the commit. DoTx must still return nil, or a caller that retries
// after errors would deposit twice.
func TestCommitIsASuccessWhateverTheReleaseFinds(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s, lost := w.newSite(t), make(chan struct{})
		hooks := &fencedlock.Hooks{Lost: func(context.Context, *fencedlock.LostError) { close(lost) }}
		c := s.open(t, w, config{lock: fencedlock.Options{Hooks: hooks}})
		resume := paused(t, c.doTx, one, statements(deposit))
		s.redis.Do(t, "FLUSHALL")
		must(t, resume())
		s.wantBalance(t, "101")
		select {
		case <-lost:
		case <-time.After(patience):
			t.Error("the loss was not reported")
		}
	})
}

func TestContextIsRefusedBesideTheTransaction(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		for name, beside := range map[string]func(ctx context.Context) error{
			"statement":   func(ctx context.Context) error { return c.db.exec(ctx, deposit) },
			"nested Do":   func(ctx context.Context) error { return c.do(ctx, []string{"other"}, statements(deposit)) },
			"nested DoTx": func(ctx context.Context) error { return c.doTx(ctx, []string{"other"}, statements(deposit)) },
			"claim": func(ctx context.Context) error {
				f, _ := fencedstore.FromContext(ctx)
				return c.store.Claim(ctx, f)
			},
		} {
			for _, names := range [][]string{one, two} {
				err := c.doTx(t.Context(), names, func(ctx context.Context, _ handle) error { return beside(ctx) })
				if !errors.Is(err, fencedstore.ErrInvalidArgument) || !errors.Is(err, fencedstore.ErrFenceReused) || !strings.Contains(err.Error(), "use the tx") {
					t.Errorf("%s under %v: got %v, want ErrInvalidArgument and ErrFenceReused with %q", name, names, err, "use the tx")
				}
			}
		}
		err := c.doTx(t.Context(), one, func(ctx context.Context, _ handle) error { return c.doTx(ctx, one, statements(deposit)) })
		if !errors.Is(err, fencedlock.ErrReentrant) {
			t.Errorf("the same name again: got %v, want ErrReentrant", err)
		}
		s.wantBalance(t, "100")
	})
}

func TestOuterLockGuardsTheTransaction(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		must(t, c.locker.Do(t.Context(), "leader", nil, func(ctx context.Context, _ fencedstore.Fence) error {
			return c.doTx(ctx, two, statements(deposit))
		}))
		deposed := c.olderHolder(t, "leader")
		c.olderHolder(t, "leader")
		err := c.doTx(deposed, one, func(context.Context, handle) error { return errWork })
		if stale, ok := errors.AsType[*fencedstore.StaleError](err); !ok || stale.Fence.Resource != "leader" {
			t.Errorf("got %v, want the leader's fence to be stale", err)
		}
		s.wantBalance(t, "101")
	})
}

func TestProtectedTableAcceptsTheTransaction(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		s.protect(t)
		c := s.open(t, w, config{})
		must(t, c.doTx(t.Context(), two, statements(deposit)))
		if err := c.doTx(t.Context(), []string{"account/2"}, statements(deposit)); !errors.Is(err, fencedstore.ErrNoFence) {
			t.Errorf("under another name: got %v, want ErrNoFence", err)
		}
		s.wantBalance(t, "101")
	})
}

func TestEvictsAndIsEvictedByOrdinaryHolders(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		older, newer := s.open(t, w, config{}), s.open(t, w, config{store: postgres.Options{EvictAfter: time.Millisecond}})
		for _, names := range [][]string{one, two} {
			for _, pair := range [][2]func(context.Context, []string, work) error{{older.do, newer.doTx}, {older.doTx, newer.do}, {older.doTx, newer.doTx}} {
				resume := paused(t, pair[0], names, statements("UPDATE account SET balance = 0"))
				s.redis.Do(t, "FLUSHALL")
				must(t, pair[1](t.Context(), names, statements(deposit)))
				if resume() == nil {
					t.Errorf("%v: the older holder has committed", names)
				}
			}
		}
		stale := older.olderHolder(t, one[0])
		must(t, newer.doTx(t.Context(), one, statements(deposit)))
		if err := older.db.exec(stale, deposit); !errors.Is(err, fencedstore.ErrStale) {
			t.Errorf("got %v, want ErrStale", err)
		}
		s.wantBalance(t, "107")
	})
}

func TestEvictsAHolderThatHasTheLastConnection(t *testing.T) {
	forEach(t, []way{pgxQuick, sqlQuick, sqlOrdinary, mysqlPlain}, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{poolSize: 1, store: postgres.Options{EvictAfter: time.Millisecond}})
		resume := paused(t, c.doTx, one, statements("UPDATE account SET balance = 0"))
		s.redis.Do(t, "FLUSHALL")
		result := make(chan error, 1)
		go func() { result <- c.doTx(t.Context(), one, statements(deposit)) }()
		s.awaitSession(t, s.inTransaction, false)
		if resume() == nil {
			t.Error("the older holder has committed")
		}
		must(t, <-result)
		s.wantBalance(t, "101")
	})
}

func TestEveryIsolationLevelSeesTheLastWriteOfTheOlderHolder(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		older, c := s.open(t, w, config{}), s.open(t, w, config{store: postgres.Options{EvictAfter: patience}})
		want := 100
		for _, level := range levels {
			resume := paused(t, older.doTx, one, statements(deposit))
			s.redis.Do(t, "FLUSHALL")
			got, result := 0, make(chan error, 1)
			go func() {
				result <- c.doTxWith(t.Context(), sql.TxOptions{Isolation: level}, func(ctx context.Context, tx handle) error {
					return errors.Join(tx.scan(ctx, &got, balance), s.wantLevel(ctx, tx, level))
				})
			}()
			s.awaitSession(t, s.waitsToClaim, true)
			must(t, errors.Join(resume(), <-result))
			want++
			if got != want {
				t.Errorf("%v: got the balance %d, want %d", level, got, want)
			}
		}
	})
}

// The lock names are unique, because fencedstore.Observe also reports the writes of other tests.
func TestRaisedMarkIsHealedWithOneClaimAndNoRefusedWrite(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s, names := w.newSite(t), []string{"healed/1/" + string(w), "healed/2/" + string(w)}
		var claims, healed, refused atomic.Int64
		count := func(n *atomic.Int64, f fencedstore.Fence) {
			if slices.Contains(names, f.Resource) {
				n.Add(1)
			}
		}
		defer fencedstore.Observe(fencedstore.Observer{WriteRefused: func(_ context.Context, f fencedstore.Fence, _ error) { count(&refused, f) }})()
		c := s.open(t, w, config{lock: fencedlock.Options{Hooks: &fencedlock.Hooks{
			Claimed: func(_ context.Context, f fencedstore.Fence, _ int, _ time.Duration) { count(&claims, f) },
			Healed:  func(_ context.Context, f fencedstore.Fence, _ int64) { count(&healed, f) },
		}}})
		for i := range names {
			ahead := fencedstore.Fence{Resource: names[i], ID: time.Now().Add(time.Hour).UnixMicro(), Holder: "restored"}
			must(t, c.store.Claim(t.Context(), ahead))
			must(t, c.doTx(t.Context(), names[:i+1], statements(deposit)))
		}
		must(t, c.doTx(t.Context(), names, statements(deposit)))
		if got := fmt.Sprint(claims.Load(), healed.Load(), refused.Load()); got != "5 2 0" {
			t.Errorf("got %s claims, heals and refused writes, want 5 2 0", got)
		}
		s.wantBalance(t, "103")
	})
}

func TestOtherStoreOfTheLockAcceptsTheContextsFence(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s, other := w.newSite(t), memstore.New()
		c := s.open(t, w, config{lock: fencedlock.Options{Stores: []fencedstore.Claimer{other}}})
		must(t, c.doTx(t.Context(), one, afterDeposit(func(ctx context.Context, _ handle) error {
			f, _ := fencedstore.FromContext(ctx)
			return other.Write(ctx, f, "k", []byte("v"))
		})))
		s.wantBalance(t, "101")
	})
}

func TestHookThatPanicsLeavesNoTransactionOpen(t *testing.T) {
	forEach(t, quickWays, func(t *testing.T, w way) {
		s := newSite(t)
		var armed atomic.Bool
		c := s.open(t, w, config{poolSize: 1, lock: fencedlock.Options{Hooks: &fencedlock.Hooks{
			Acquired: func(context.Context, fencedstore.Fence, fencedlock.Acquisition) {
				if armed.Swap(false) {
					panic("boom")
				}
			},
		}}})
		armed.Store(true)
		if got := outcome(func() error { return c.doTx(t.Context(), one, statements(deposit)) }); got != "panic: boom" {
			t.Fatalf("got %q, want %q", got, "panic: boom")
		}
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		must(t, c.doTx(ctx, one, statements(deposit)))
		s.wantBalance(t, "101")
	})
}

func TestBadArgumentsAreRefusedBeforeTheFunction(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	c := s.open(t, sqlQuick, config{})
	bare, err := sql.Open("pgx", s.url())
	must(t, err)
	defer func() { _ = bare.Close() }()
	onBare, err := postgres.NewSQL(bare, &postgres.Options{DisableEviction: true})
	must(t, err)
	ctx, fn := t.Context(), statements(deposit).onSQL
	noStores := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{}}
	var noContext context.Context
	for name, err := range map[string]error{
		"no context":       fencedlock.DoTx(noContext, c.locker, c.sqlStore, one, nil, fn),
		"no locker":        fencedlock.DoTx(ctx, nil, c.sqlStore, one, nil, fn),
		"no store":         fencedlock.DoTx(ctx, c.locker, nil, one, nil, fn),
		"nil store":        fencedlock.DoTx(ctx, c.locker, (*postgres.SQLStore)(nil), one, nil, fn),
		"zero store":       fencedlock.DoTx(ctx, c.locker, &postgres.SQLStore{}, one, nil, fn),
		"no names":         fencedlock.DoTx(ctx, c.locker, c.sqlStore, nil, nil, fn),
		"no function":      fencedlock.DoTx(ctx, c.locker, c.sqlStore, one, nil, nil),
		"unwrapped handle": fencedlock.DoTx(ctx, c.locker, onBare, one, noStores, fn),
	} {
		if !errors.Is(err, fencedstore.ErrInvalidArgument) || strings.Contains(err.Error(), "use the tx") {
			t.Errorf("%s: got %v, want ErrInvalidArgument without %q", name, err, "use the tx")
		}
	}
	s.wantBalance(t, "100")
	must(t, fencedlock.DoTx(ctx, c.locker, c.sqlStore, one, noStores, fn))
	s.wantBalance(t, "101")
}

func TestLoadThroughEveryQueryModeAndAPooler(t *testing.T) {
	forEach(t, quickWays, func(t *testing.T, w way) {
		s := newSite(t)
		pooled := testenv.NewPgBouncer(t, s.url()).URL(t, s.url())
		var wg sync.WaitGroup
		for _, with := range []config{
			{mode: pgx.QueryExecModeCacheStatement},
			{mode: pgx.QueryExecModeCacheDescribe},
			{mode: pgx.QueryExecModeDescribeExec},
			{mode: pgx.QueryExecModeExec, url: pooled},
			{mode: pgx.QueryExecModeSimpleProtocol, url: pooled},
		} {
			with.poolSize = 2
			c := s.open(t, w, with)
			for _, names := range [][]string{one, two, one, two} {
				wg.Go(func() {
					for range 5 {
						if err := c.doTx(t.Context(), names, s.readThenDeposit); err != nil {
							t.Error(with.mode, err)
						}
					}
				})
			}
		}
		wg.Wait()
		s.wantBalance(t, "200")
	})
}

// Each transaction takes a second lock, and releases it before committing. The lock's next holder
// must still wait for that commit, or it would read an old balance.
func TestLockTakenInsideGuardsTheTransaction(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		// Use a unique lock name, because fenced tracks nested locks by name for the whole process.
		// Sharing a name could break eviction in a parallel test.
		s, wallet := w.newSite(t), "wallet/"+string(w)
		var wg sync.WaitGroup
		for i := range 4 {
			c := s.open(t, w, config{store: postgres.Options{EvictAfter: patience}})
			wg.Go(func() {
				for range 10 {
					err := c.doTx(t.Context(), []string{fmt.Sprint("order/", i)}, func(ctx context.Context, tx handle) error {
						err := c.locker.Do(ctx, wallet, nil, func(ctx context.Context, _ fencedstore.Fence) error { return s.readThenDeposit(ctx, tx) })
						return errors.Join(err, tx.exec(ctx, s.sleepFor(0.005)))
					})
					if err != nil {
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
		s.wantBalance(t, "140")
	})
}

func TestLockCannotBeHandedOverBeforeTheCommit(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		must(t, c.doTx(t.Context(), one, afterDeposit(func(ctx context.Context, _ handle) error {
			err := fencedlock.HandOver(ctx, time.Minute, func(context.Context, fencedlock.Ticket) error { return errWork })
			if !errors.Is(err, fencedstore.ErrInvalidArgument) {
				t.Errorf("HandOver = %v, want ErrInvalidArgument", err)
			}
			return nil
		})))
		s.wantBalance(t, "101")
	})
}

// tracedConnector counts failed BeginTx calls, like a tracing driver around fenced's connector.
type tracedConnector struct {
	driver.Connector
	failures *atomic.Int64
}

func (c tracedConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	whole, _ := conn.(contextConn)
	return tracedConn{whole, c.failures}, err
}

type contextConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ExecerContext
	driver.QueryerContext
	driver.NamedValueChecker
}

type tracedConn struct {
	contextConn
	failures *atomic.Int64
}

func (c tracedConn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	tx, err := c.contextConn.BeginTx(ctx, opts)
	if err != nil {
		c.failures.Add(1)
	}
	return tx, err
}

func TestTracerSeesNoFailureOnADriverThatIsNotQuick(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	inner, err := pq.NewConnector(s.url())
	must(t, err)
	connector, err := postgres.NewConnector(inner, nil)
	must(t, err)
	var failures atomic.Int64
	db := sql.OpenDB(tracedConnector{connector, &failures})
	defer func() { _ = db.Close() }()
	store, err := postgres.NewSQL(db, nil)
	must(t, err)
	locker, opts := s.open(t, sqlOrdinary, config{}).locker, &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{store}}
	for range 3 {
		must(t, fencedlock.DoTx(t.Context(), locker, store, one, opts, statements(deposit).onSQL))
	}
	if n := failures.Load(); n != 0 {
		t.Errorf("BeginTx has failed %d times", n)
	}
	s.wantBalance(t, "103")
}

func TestFunctionThatRollsBackIsToldSo(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		err := w.newSite(t).open(t, w, config{}).doTx(t.Context(), one, func(ctx context.Context, tx handle) error { return tx.rollback(ctx) })
		closed := errors.Is(err, sql.ErrTxDone) || errors.Is(err, pgx.ErrTxClosed)
		if !closed || !strings.Contains(err.Error(), "rolled the transaction back") {
			t.Errorf("got %v, want sql.ErrTxDone or pgx.ErrTxClosed with %q", err, "rolled the transaction back")
		}
	})
}

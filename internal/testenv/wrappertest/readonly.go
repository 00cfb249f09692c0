package wrappertest

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"net"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/refusals"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

const readOnlyByDefault = "&default_transaction_read_only=on"

func readOnlySessionRefusesWrites(w Client) {
	ctx, _ := w.lock(w.T.Context(), "r", 1)
	readOnly := w.with(readOnlyByDefault, fencedpg.Options{})
	wantRefused := func(name string, err error) {
		if sqlState(err) != "25006" {
			w.T.Errorf("%s: got %v, want 25006", name, err)
		}
	}
	for name := range readOnly.waysToSend(ctx, PayOne) {
		send := readOnly.waysToSend(w.withDeadline(ctx), PayOne)[name]
		wantRefused(name, send())
	}
	if w.DB != nil {
		wantRefused("prepared", PayPrepared(w.withDeadline(ctx), readOnly.DB))
	}
	w.WantBalance(100)
}

// A former primary has the claim of an earlier holder. lib/pq begins transactions with READ WRITE,
// which overrides that server's default.
func formerPrimaryAcknowledgesNothing(w Client) {
	ctx, _ := w.lock(w.T.Context(), "r", 1)
	former := w.with(readOnlyByDefault, fencedpg.Options{})
	pay := func(tx Handle) error { return tx.Exec(w.withDeadline(ctx), PayOne) }
	payAfterARead := func(tx Handle) error {
		check(w.T, tx.Scan(w.deadline(), ReadBalance, new(int64)))
		return pay(tx)
	}
	for name, err := range map[string]error{
		"guarded at BEGIN":     former.InTx(w.withDeadline(ctx), pay),
		"guarded later":        former.InTx(w.deadline(), pay),
		"guarded after a read": former.InTx(w.deadline(), payAfterARead),
	} {
		// A Repo's transaction returns the error of a statement as it is.
		if sqlState(err) != "25006" || (w.DB != nil && !errors.Is(err, fencedpg.ErrReadOnly)) {
			w.T.Errorf("%s: got %v, want ErrReadOnly", name, err)
		}
	}
	w.WantBalance(100)

	serializable := former.with("&default_transaction_isolation=serializable", fencedpg.Options{})
	newer := fencedstore.Fence{Resource: "r", ID: 2, Holder: fencedstore.NewHolder()}
	w.Want("a claim in a transaction", serializable.Store.Claim(w.deadline(), newer), fencedpg.ErrReadOnly)

	w.Want("a guarded read", former.InTx(w.withDeadline(ctx), func(tx Handle) error {
		return tx.Scan(w.withDeadline(ctx), ReadBalance, new(int64))
	}), nil)
	w.Want("SET TRANSACTION READ WRITE", former.InTx(w.withDeadline(ctx), func(tx Handle) error {
		check(w.T, tx.Exec(w.withDeadline(ctx), "SET TRANSACTION READ WRITE"))
		return pay(tx)
	}), nil)
	payUnfenced := func(tx Handle) error { return tx.Exec(w.deadline(), PayOne) }
	bare, wrapped := former.Bare().InTx(w.deadline(), payUnfenced), former.InTx(w.deadline(), payUnfenced)
	if sqlState(bare) != sqlState(wrapped) {
		w.T.Errorf("without a fence: got %v, want the driver's %v", wrapped, bare)
	}
}

// The fence joins a transaction that has begun without one. It comes with the statement that sets a
// mode, or later.
func onlyTheCallerOverridesAReadOnlyDefault(w Client) {
	ctx, _ := w.lock(w.T.Context(), "r", 1)
	for setMode, writes := range map[string]bool{
		"SET TRANSACTION READ WRITE":                                      true,
		"set transaction isolation level serializable, read write":        true,
		"SET LOCAL transaction_read_only = off":                           true,
		"SET TRANSACTION ISOLATION LEVEL SERIALIZABLE":                    false,
		"SET TRANSACTION ISOLATION LEVEL READ COMMITTED /* READ WRITE */": false,
	} {
		for order, job := range map[string]func(tx Handle) error{
			"before the fence": func(tx Handle) error {
				return errors.Join(tx.Exec(w.deadline(), setMode), tx.Exec(w.withDeadline(ctx), PayOne))
			},
			"under the fence": func(tx Handle) error {
				return errors.Join(tx.Exec(w.withDeadline(ctx), setMode), tx.Exec(w.withDeadline(ctx), PayOne))
			},
			"in the write's text": func(tx Handle) error { return tx.Exec(w.withDeadline(ctx), setMode+"; "+PayOne) },
		} {
			w.subtest(setMode+" "+order, func(w Client) {
				defer w.resetBalance()
				err := w.with(readOnlyByDefault, fencedpg.Options{}).InTx(w.deadline(), job)
				if writes {
					w.Want("the job", err, nil)
					w.WantBalance(99)
					return
				}
				if sqlState(err) != "25006" || (w.DB != nil && !errors.Is(err, fencedpg.ErrReadOnly)) {
					w.T.Errorf("got %v, want ErrReadOnly", err)
				}
				w.WantBalance(100)
			})
		}
	}
}

func readOnlyDoesNotOverrideAReadOnlyDefault(w Client) {
	ctx, _ := w.lock(w.T.Context(), "r", 1)
	former := w.with(readOnlyByDefault, fencedpg.Options{})
	for _, readOnly := range []string{"SET TRANSACTION READ ONLY", "SET LOCAL transaction_read_only = on"} {
		for name, err := range map[string]error{
			"after the write": former.InTx(w.deadline(), func(tx Handle) error {
				return tx.Exec(w.withDeadline(ctx), PayOne+"; "+readOnly)
			}),
			"rolled back": former.InTx(w.deadline(), func(tx Handle) error {
				check(w.T, tx.Exec(w.deadline(), "SAVEPOINT a; "+readOnly+"; SELECT 1"))
				check(w.T, tx.Exec(w.deadline(), "ROLLBACK TO a"))
				return tx.Exec(w.withDeadline(ctx), PayOne)
			}),
		} {
			if sqlState(err) != "25006" {
				w.T.Errorf("%s, %s: got %v, want 25006", readOnly, name, err)
			}
		}
	}
	w.WantBalance(100)
}

func lateFenceKeepsTheChosenAccessMode(w Client) {
	ctx, _ := w.lock(w.T.Context(), "r", 1)
	w.Want("a write", w.inTxOptions(w.deadline(), sql.TxOptions{ReadOnly: w.Driver.Name != "pg"}, func(tx Handle) error {
		check(w.T, tx.Exec(w.deadline(), "SET TRANSACTION READ WRITE"))
		return tx.Exec(w.withDeadline(ctx), PayOne)
	}), nil)

	err := w.InTx(w.deadline(), func(tx Handle) error {
		check(w.T, tx.Exec(w.deadline(), "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE, READ ONLY"))
		w.Want("a read", tx.Scan(w.withDeadline(ctx), ReadBalance, new(int64)), nil)
		return tx.Exec(w.withDeadline(ctx), PayOne)
	})
	if sqlState(err) != "25006" || errors.Is(err, fencedpg.ErrReadOnly) {
		w.T.Errorf("a write after READ ONLY: got %v, want 25006 without ErrReadOnly", err)
	}
	w.WantBalance(99)
}

// Preparing a query takes the snapshot, after which the server refuses READ WRITE.
func lateFenceJoinsAReadOnlyTxAfterPrepare(w Client) {
	stale, _ := w.lock(w.T.Context(), "r", 1)
	current, _ := w.lock(w.T.Context(), "r", 2)
	run := func(ctx context.Context, query string) (balance int64, err error) {
		tx, err := w.DB.BeginTx(w.deadline(), nil)
		check(w.T, err)
		defer func() { _ = tx.Rollback() }()
		check(w.T, errorOf(tx.ExecContext(w.deadline(), "SET TRANSACTION READ ONLY")))
		stmt, err := tx.PrepareContext(w.deadline(), query)
		check(w.T, err)
		defer func() { _ = stmt.Close() }()
		err = stmt.QueryRowContext(ctx).Scan(&balance)
		return balance, err
	}
	if balance, err := run(current, ReadBalance); balance != 100 || err != nil {
		w.T.Errorf("got %d, %v, want 100", balance, err)
	}
	w.Want("a stale read", errorOf(run(stale, ReadBalance)), fencedstore.ErrStale)
	if _, err := run(current, PayOne); sqlState(err) != "25006" {
		w.T.Errorf("a write: got %v, want 25006", err)
	}
}

func readOnlyInAnySpellingIsNoFailover(w Client) {
	ctx, _ := w.lock(w.T.Context(), "r", 1)
	for _, value := range []string{"= 'on'", `TO "ON"`, "=1", "= yes", "= /* */ 't'", "= E'true'", "= $$on$$"} {
		err := w.InTx(w.withDeadline(ctx), func(tx Handle) error {
			check(w.T, tx.Exec(ctx, "SET LOCAL transaction_read_only "+value))
			return tx.Exec(ctx, PayOne)
		})
		if sqlState(err) != "25006" || errors.Is(err, fencedpg.ErrReadOnly) {
			w.T.Errorf("%s: got %v, want 25006 without ErrReadOnly", value, err)
		}
	}
}

// counted opens database through a relay that counts connections.
func (w Client) counted(database string) (Client, *atomic.Int64) {
	w.T.Helper()
	count := new(atomic.Int64)
	return w.relayed(database, func(addr string) string {
		count.Add(1)
		return addr
	}), count
}

// relayed opens database through a relay. For each connection, route gets the address of database
// and returns the address to connect to.
func (w Client) relayed(database string, route func(addr string) string) Client {
	w.T.Helper()
	u, err := url.Parse(database)
	check(w.T, err)
	ctx := w.T.Context()
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	check(w.T, err)
	w.T.Cleanup(func() { _ = listener.Close() })
	upstream := u.Host
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go forward(ctx, client, route(upstream))
		}
	}()
	u.Host = listener.Addr().String()
	return Open(w.T, w.Driver, u.String(), false)
}

func forward(ctx context.Context, client net.Conn, upstream string) {
	defer func() { _ = client.Close() }()
	server, err := new(net.Dialer).DialContext(ctx, "tcp", upstream)
	if err != nil {
		return
	}
	go func() { _, _ = io.Copy(server, client); _ = server.Close() }()
	_, _ = io.Copy(client, server)
}

// wantConnectionsKept makes ten calls of each kind on a new handle, and passes their errors to verify.
func (w Client) wantConnectionsKept(ctx context.Context, database string, verify func(w Client, err error)) {
	for name, call := range map[string]func(h Handle) error{
		"read":  func(h Handle) error { return h.Scan(ctx, ReadBalance, new(int64)) },
		"write": func(h Handle) error { return h.Exec(ctx, PayOne) },
		"transaction": func(h Handle) error {
			return h.inTxOptions(ctx, repeatableRead, func(tx Handle) error { return tx.Scan(ctx, ReadBalance, new(int64)) })
		},
	} {
		w.subtest(name, func(w Client) {
			w, connections := w.counted(database)
			if err := w.Exec(w.T.Context(), "SELECT 1"); err != nil {
				w.T.Fatal(err)
			}
			began := time.Now()
			for range 10 {
				verify(w, call(w.Handle))
			}
			took := time.Since(began)
			want := 3 + int64(took/time.Second) // a handle looks for a new primary once a second
			if got := connections.Load() - 1; got > want {
				w.T.Errorf("ten calls in %v opened %d new connections, want at most %d", took, got, want)
			}
		})
	}
}

func readOnlySessionsAreKept(w Client) {
	ctx, _ := w.lock(w.T.Context(), "r", 1)
	w.wantConnectionsKept(ctx, w.URL+readOnlyByDefault, func(w Client, err error) {
		if err != nil && sqlState(err) != "25006" && !errors.Is(err, fencedpg.ErrReadOnly) {
			w.T.Fatalf("got %v, want success or a refusal as read-only", err)
		}
	})
}

var errNoNewPrimary = errors.New("the new primary takes no connections")

// connectsOnce refuses every connection after the first.
type connectsOnce struct {
	driver.Connector
	used atomic.Bool
}

// Connect implements [driver.Connector].
func (c *connectsOnce) Connect(ctx context.Context) (driver.Conn, error) {
	if c.used.Swap(true) {
		return nil, errNoNewPrimary
	}
	return c.Connector.Connect(ctx)
}

func claimReportsAFailedReconnect(w Client) {
	ctx := w.T.Context()
	db := sql.OpenDB(&connectsOnce{Connector: dsnConnector{w.DB.Driver(), w.URL}})
	defer func() { _ = db.Close() }()
	check(w.T, errorOf(db.ExecContext(ctx, "SET default_transaction_read_only = on")))
	store, err := fencedpg.NewSQL(db, nil)
	check(w.T, err)
	_, _, err = acquire(ctx, "r", 1, store)
	w.Want("the first refusal", err, fencedpg.ErrReadOnly)
	w.Want("the reconnect", err, errNoNewPrimary)
}

func standbyConnectionsAreKept(shared Client) {
	testenv.SkipIfShort(shared.T)
	t, primary := shared.T, testenv.NewPrimary(shared.T)
	testdb.Migrate(t, primary.DirectURL("postgres"))
	primary.Do(t, "postgres", schema+"INSERT INTO account VALUES (7, 100)")
	w := Open(t, shared.Driver, primary.DirectURL("postgres"), false)
	ctx, _ := w.lock(t.Context(), "r", 1)
	w.wantConnectionsKept(ctx, testenv.NewStandby(t, primary).DirectURL("postgres"), func(w Client, err error) {
		if !errors.Is(err, fencedpg.ErrReadOnly) {
			w.T.Fatalf("got %v, want ErrReadOnly", err)
		}
	})
}

// The former primary stays up, is read-only by default, and never sees the new claim.
func guardsFollowClaimsAfterASwitchover(shared Client) {
	testenv.SkipIfShort(shared.T)
	t := shared.T
	former, primary := testenv.NewPrimary(t), testenv.NewPrimary(t)
	check(t, accounts.Prepare(former.DirectURL("postgres")))
	check(t, accounts.Prepare(primary.DirectURL("postgres")))
	leader := fencedstore.Fence{Resource: "leader", ID: 5, Holder: fencedstore.NewHolder()}
	check(t, Open(t, shared.Driver, former.DirectURL("postgres"), false).Store.Claim(t.Context(), leader))
	former.Do(t, "postgres", "ALTER DATABASE postgres SET default_transaction_read_only = on")
	claims := Open(t, shared.Driver, primary.DirectURL("postgres"), false)
	ctx, _ := claims.lock(t.Context(), t.Name(), 1)

	var reported atomic.Int64
	defer fencedstore.Observe(fencedstore.Observer{WriteRefused: func(_ context.Context, f fencedstore.Fence, _ error) {
		if f.Resource == t.Name() {
			reported.Add(1)
		}
	}})()

	const sessions = 3
	switchOver := func(w Client) Client {
		var moved atomic.Bool
		w = w.relayed(former.DirectURL("postgres"), func(addr string) string {
			if moved.Load() {
				return primary.DirectAddr()
			}
			return addr
		})
		w.openSessions(sessions)
		moved.Store(true)
		return w
	}
	test := func(name string, mayFail int, job func(w Client) error) {
		shared.subtest(name, func(w Client) {
			w = switchOver(w)
			err := job(w)
			for failed := 0; err != nil && failed < mayFail; failed++ {
				err = job(w)
			}
			w.Want("the job", err, nil)
		})
	}
	for name := range claims.waysToSend(ctx, PayOne) {
		test(name, 0, func(w Client) error { return w.waysToSend(w.withDeadline(ctx), PayOne)[name]() })
	}
	test("read", 0, func(w Client) error { return w.Scan(ctx, ReadBalance, new(int64)) })
	if n := reported.Load(); n != 0 {
		t.Errorf("observers saw %d refusals of calls that succeeded, want none", n)
	}
	shared.subtest("a leader looks for its claim", func(w Client) {
		lost, err := refusals.ClaimLost(w.deadline(), []fencedstore.Claimer{switchOver(w).Store}, leader, 0)
		if !lost || err != nil {
			w.T.Errorf("got %v, %v, want the verdict of the new primary", lost, err)
		}
	})
	// An open transaction cannot move to another session, so each old session may fail one job.
	for _, opts := range []sql.TxOptions{{}, repeatableRead} {
		test("fence joins at level "+opts.Isolation.String(), sessions, func(w Client) error {
			return w.inTxOptions(w.deadline(), opts, func(tx Handle) error { return tx.Exec(ctx, PayOne) })
		})
		test("fence joins after a read at level "+opts.Isolation.String(), sessions, func(w Client) error {
			return w.inTxOptions(w.deadline(), opts, func(tx Handle) error {
				check(w.T, tx.Scan(w.deadline(), ReadBalance, new(int64)))
				return tx.Exec(ctx, PayOne)
			})
		})
	}
}

// openSessions leaves n idle connections in the pool.
func (w Client) openSessions(n int) {
	if w.DB != nil {
		w.DB.SetMaxIdleConns(n)
	}
	for range n {
		tx := w.mustBegin(w.deadline(), sql.TxOptions{})
		defer func() { check(w.T, tx.rollback()) }()
	}
}

func unclaimedFenceKeepsConnections(w Client) {
	ctx := fencedstore.NewContext(w.T.Context(), fencedstore.Fence{Resource: "r", ID: 1, Holder: fencedstore.NewHolder()})
	w.wantConnectionsKept(ctx, w.URL, func(w Client, err error) {
		if !errors.Is(err, fencedstore.ErrNotClaimed) || errors.Is(err, fencedpg.ErrReadOnly) {
			w.T.Fatalf("got %v, want only ErrNotClaimed", err)
		}
	})
	readOnly := w.with(readOnlyByDefault, fencedpg.Options{})
	err := readOnly.Exec(ctx, PayOne)
	w.Want("a read-only session", err, fencedstore.ErrNotClaimed)
	w.Want("a read-only session", err, fencedpg.ErrReadOnly)
}

package wrappertest

import (
	"bytes"
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/fencedstore/storetest"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/reusetest"
)

// lossyRelay returns a URL for database that loses one reply: the first in which a command
// completes and leaves no transaction open. It closes the connection instead.
func lossyRelay(tb testing.TB, database string) string {
	tb.Helper()
	return interruptedRelay(tb, database, func() {})
}

// interruptedRelay is lossyRelay, and calls meanwhile before it closes the connection.
func interruptedRelay(tb testing.TB, database string, meanwhile func()) string {
	tb.Helper()
	u, err := url.Parse(database)
	check(tb, err)
	listener, err := new(net.ListenConfig).Listen(tb.Context(), "tcp", "127.0.0.1:0")
	check(tb, err)
	tb.Cleanup(func() { _ = listener.Close() })
	upstream, lost := u.Host, new(atomic.Bool)
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go relay(tb.Context(), client, upstream, lost, meanwhile)
		}
	}()
	u.Host = listener.Addr().String()
	return u.String()
}

func relay(ctx context.Context, client net.Conn, upstream string, lost *atomic.Bool, meanwhile func()) {
	defer func() { _ = client.Close() }()
	server, err := new(net.Dialer).DialContext(ctx, "tcp", upstream)
	if err != nil {
		return
	}
	go func() { _, _ = io.Copy(server, client); _ = server.Close() }()
	var pending bytes.Buffer // starts with a CommandComplete while that is held back
	for head := make([]byte, 5); errorOf(io.ReadFull(server, head)) == nil; {
		pending.Write(head)
		_, _ = io.CopyN(&pending, server, int64(binary.BigEndian.Uint32(head[1:]))-4)
		if head[0] == 'C' {
			continue
		}
		if pending.Bytes()[0] == 'C' && head[0] == 'Z' && bytes.HasSuffix(pending.Bytes(), []byte("I")) && !lost.Swap(true) {
			meanwhile()
			return
		}
		_, _ = pending.WriteTo(client)
	}
}

func lostCommitIsUnknownAndNeverRetried(w Client) {
	var ctx context.Context
	calls := []func(lossy Client) error{
		func(lossy Client) error { return lossy.Exec(ctx, PayOne) },
		func(lossy Client) error { return lossy.Exec(ctx, "SELECT 1; "+PayOne) },
		func(lossy Client) error { return lossy.Scan(ctx, PayOne+" RETURNING id", new(int64)) },
		func(lossy Client) error {
			return lossy.InTx(ctx, func(tx Handle) error { return tx.Exec(ctx, PayOne) })
		},
	}
	if w.DB != nil {
		calls = append(calls, func(lossy Client) error { return PayPrepared(ctx, lossy.DB) })
	}
	for i, call := range calls {
		ctx = w.Hold(w.T.Context(), "r", int64(i+1)) //nolint:fatcontext // each holder starts afresh
		lossy := Open(w.T, w.Driver, lossyRelay(w.T, w.URL), false)
		if err := call(lossy); !errors.Is(err, fencedstore.ErrUnknownOutcome) || errors.Is(err, driver.ErrBadConn) {
			w.T.Errorf("call %d: got %v, want an unknown outcome that is not retried", i, err)
		}
		w.Want("the caller's own retry", call(lossy), fencedstore.ErrUnknownOutcome)
		lossy.WantBalance(int64(99 - i))
	}
}

// sqlKV is a plain database/sql repository as a fencedstore.Store.
type sqlKV struct {
	*fencedpg.SQLStore
	db  *sql.DB
	url string
}

// Write deletes in a transaction, and stores outside of one.
func (k *sqlKV) Write(ctx context.Context, f fencedstore.Fence, key string, value []byte) error {
	ctx = fencedstore.NewContext(ctx, f)
	if value == nil {
		return sqlHandle(k.db).InTx(ctx, func(tx Handle) error {
			return tx.Exec(ctx, "DELETE FROM kv WHERE key = $1", []byte(key))
		})
	}
	return errorOf(k.db.ExecContext(ctx, "INSERT INTO kv VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET value = excluded.value", []byte(key), value))
}

// Read implements [fencedstore.Store].
func (k *sqlKV) Read(ctx context.Context, key string) (value []byte, err error) {
	err = k.db.QueryRowContext(ctx, "SELECT value FROM kv WHERE key = $1", []byte(key)).Scan(&value)
	if errors.Is(err, sql.ErrNoRows) {
		err = fencedstore.ErrNotFound
	}
	return value, err
}

// rejectWritesSQL answers as a standby does. A read-only session would not: lib/pq sends BEGIN READ WRITE.
const rejectWritesSQL = `
CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE read_only_sql_transaction; END';
CREATE TRIGGER reject BEFORE INSERT OR UPDATE OR DELETE ON kv EXECUTE FUNCTION reject();
CREATE TRIGGER reject BEFORE INSERT OR UPDATE ON fencedstore.fence EXECUTE FUNCTION reject()`

// emptyKVSQL ends what a case has left running, and undoes all that it did.
const emptyKVSQL = `
SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity
	WHERE datname = current_database() AND pid <> pg_backend_pid() AND state <> 'idle';
DROP FUNCTION IF EXISTS reject CASCADE;
DELETE FROM fencedstore.fence; UPDATE fencedstore.floor SET fence_id = 0; DELETE FROM kv`

// kvDatabases lends databases with an empty table kv to cases that run one after another.
// Making a database costs more than most cases.
type kvDatabases struct {
	t    *testing.T // outlives every loan
	free []*pgx.Conn
}

// lend returns the URL of a database, which is emptied when tb ends.
func (d *kvDatabases) lend(tb testing.TB) string {
	tb.Helper()
	if len(d.free) == 0 {
		admin, err := pgx.Connect(d.t.Context(), Database(d.t))
		check(tb, err)
		d.t.Cleanup(func() { _ = admin.Close(context.WithoutCancel(d.t.Context())) })
		check(tb, errorOf(admin.Exec(d.t.Context(), "CREATE TABLE kv (key bytea PRIMARY KEY, value bytea)")))
		d.free = append(d.free, admin)
	}
	admin := d.free[0]
	d.free = d.free[1:]
	tb.Cleanup(func() {
		check(tb, errorOf(admin.Exec(d.t.Context(), emptyKVSQL)))
		d.free = append(d.free, admin)
	})
	return admin.Config().ConnString()
}

func connectorKeepsTheContract(w Client) {
	testenv.SkipIfShort(w.T)
	databases := &kvDatabases{t: w.T}
	open := func(tb testing.TB, url string) *sqlKV {
		tb.Helper()
		db, store := openWrapped(tb, w.Driver, url, false)
		db.SetMaxOpenConns(4)
		db.SetMaxIdleConns(4)
		return &sqlKV{store, db, url}
	}
	urlOf := func(s fencedstore.Store) string { k, _ := s.(*sqlKV); return k.url }
	h := storetest.Harness{
		Reports: true,
		New: func(tb testing.TB) fencedstore.Store {
			tb.Helper()
			return open(tb, databases.lend(tb))
		},
		Reopen: func(tb testing.TB, s fencedstore.Store) fencedstore.Store { tb.Helper(); return open(tb, urlOf(s)) },
		LoseReply: func(tb testing.TB, s fencedstore.Store) fencedstore.Store {
			tb.Helper()
			return open(tb, lossyRelay(tb, urlOf(s)))
		},
		ReadOnly: func(tb testing.TB, s fencedstore.Store) (fencedstore.Store, func()) {
			tb.Helper()
			k, _ := s.(*sqlKV)
			check(tb, errorOf(k.db.ExecContext(tb.Context(), rejectWritesSQL)))
			return k, func() { check(tb, errorOf(k.db.ExecContext(tb.Context(), "DROP FUNCTION reject CASCADE"))) }
		},
		Interrupt: func(tb testing.TB, s fencedstore.Store, meanwhile func()) fencedstore.Store {
			tb.Helper()
			return open(tb, interruptedRelay(tb, urlOf(s), meanwhile))
		},
		Forget: func(tb testing.TB, s fencedstore.Store) (int64, error) {
			tb.Helper()
			k, _ := s.(*sqlKV)
			check(tb, errorOf(k.db.ExecContext(tb.Context(), "UPDATE fencedstore.fence SET claimed_at = now() - interval '2 days'")))
			return k.Forget(tb.Context(), time.Hour, nil)
		},
		Skip: map[string]string{
			"nil-context-is-invalid":       "database/sql uses the context before the wrapper sees it",
			"unsafe-setting-reaches-check": "it needs servers of its own; package postgres tests the checks of SQLStore",
		},
	}
	storetest.Run(w.T, h)
	reusetest.Run(w.T, h)
}

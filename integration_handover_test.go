package fenced_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

// outbox is a service that sends tickets through a table.
type outbox struct {
	env
	proxy  *testenv.Proxy // in front of Postgres
	sql    *sql.DB
	locker *fencedlock.Locker
}

func newOutbox(t *testing.T) outbox {
	t.Helper()
	o := outbox{env: newEnv(t)}
	o.postgres.Do(t, o.db, "CREATE TABLE outbox (ticket text)")
	var err error
	if o.proxy, err = testenv.NewProxy(o.postgres.DirectAddr()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = o.proxy.Close() })
	if o.sql, err = postgres.OpenSQL("pgx", strings.Replace(o.postgres.DirectURL(o.db), o.postgres.DirectAddr(), o.proxy.Addr(), 1), nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = o.sql.Close() })
	store, err := postgres.NewSQL(o.sql, nil)
	if err != nil {
		t.Fatal(err)
	}
	rdb := redis.NewClient(&redis.Options{Addr: o.redis.Addr()})
	t.Cleanup(func() { _ = rdb.Close() })
	if o.locker, err = fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = o.locker.Close() })
	return o
}

// submit increments the counter, and inserts a ticket into the outbox in the same transaction.
func (o outbox) submit(ctx context.Context, beforeCommit func()) error {
	return o.locker.Do(ctx, "order", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		tx, err := o.sql.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }()
		if _, err := tx.ExecContext(ctx, "UPDATE counter SET n = n + 1"); err != nil {
			return err
		}
		return fencedlock.HandOver(ctx, time.Hour, func(ctx context.Context, ticket fencedlock.Ticket) error {
			if _, err := tx.ExecContext(ctx, "INSERT INTO outbox VALUES ($1)", ticket); err != nil {
				return err
			}
			beforeCommit()
			return tx.Commit()
		})
	})
}

func (o outbox) receive(ctx context.Context) error {
	var ticket fencedlock.Ticket
	if err := o.sql.QueryRowContext(ctx, "DELETE FROM outbox RETURNING ticket").Scan(&ticket); err != nil {
		return err
	}
	return o.locker.AcceptDo(ctx, ticket, nil, o.work)
}

func (o outbox) work(ctx context.Context, _ fencedstore.Fence) error {
	_, err := o.sql.ExecContext(ctx, "UPDATE counter SET n = n + 10")
	return err
}

func TestTicketIsCommittedWithTheSendersTransaction(t *testing.T) {
	t.Parallel()
	o, ctx := newOutbox(t), t.Context()
	if err := errors.Join(o.submit(ctx, func() {}), o.receive(ctx)); err != nil || o.count(t) != 11 {
		t.Fatalf("got %v and a count of %d, want 11", err, o.count(t))
	}

	// The commit succeeds, but its reply is lost. The sender discards the ticket, so the receiver
	// must acquire the lock normally.
	if err := o.submit(ctx, func() { o.proxy.LoseReply("commit") }); !errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("got %v, want ErrUnknownOutcome", err)
	}
	if err := o.receive(ctx); !errors.Is(err, fencedlock.ErrTicketGone) {
		t.Errorf("got %v, want ErrTicketGone", err)
	}
	if err := o.locker.TryDo(ctx, "order", nil, o.work); err != nil || o.count(t) != 22 {
		t.Errorf("got %v and a count of %d, want 22", err, o.count(t))
	}
}

func TestWriteInSendIsRefusedAfterTheReceiversClaim(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	err := o.locker.Do(t.Context(), "order", nil, func(ctx context.Context, f fencedstore.Fence) error {
		return fencedlock.HandOver(ctx, time.Hour, func(ctx context.Context, ticket fencedlock.Ticket) error {
			if err := errors.Join(o.work(ctx, f), o.locker.AcceptDo(t.Context(), ticket, nil, o.work)); err != nil {
				t.Error(err)
			}
			return o.work(ctx, f)
		})
	})
	if !errors.Is(err, fencedstore.ErrStale) || strings.Contains(err.Error(), "WithoutFences") || o.count(t) != 20 {
		t.Errorf("got %v and a count of %d, want ErrStale without advice, and 20", err, o.count(t))
	}
}

func TestHandOverDoesNotWaitForASilentRedis(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	for _, want := range []error{context.DeadlineExceeded, context.Canceled} {
		k, err := o.locker.Acquire(t.Context(), "order", &fencedlock.AcquireOptions{TTL: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		o.redis.Proxy.Cut()
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		if errors.Is(want, context.Canceled) {
			cancel()
			ctx, cancel = context.WithCancel(t.Context())
			time.AfterFunc(300*time.Millisecond, cancel)
		}
		began := time.Now()
		_, err = k.HandOver(ctx, time.Hour)
		t.Logf("%v: returned after %v", want, time.Since(began))
		cancel()
		if !errors.Is(err, want) || !errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Errorf("got %v, want %v and ErrUnknownOutcome", err, want)
		}
		o.redis.Proxy.Heal()
		testenv.Eventually(t, patience, "the order is free", func() bool { return o.locker.TryDo(t.Context(), "order", nil, o.work) == nil })
	}
}

func TestTicketIsAnSQLArgumentAndResult(t *testing.T) {
	t.Parallel()
	o, ctx := newOutbox(t), t.Context()
	k, err := o.locker.Acquire(ctx, "order", nil)
	if err != nil {
		t.Fatal(err)
	}
	ticket, err := k.HandOver(ctx, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := pgx.Connect(ctx, o.postgres.DirectURL(o.db))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(ctx) }()
	type message struct{ Ticket fencedlock.Ticket }
	for _, want := range []fencedlock.Ticket{ticket, {}} {
		for query, arg := range map[string]any{
			"SELECT $1::text": want, "SELECT $1::varchar": &want, "SELECT $1::bytea": want,
			"SELECT to_jsonb($1::text)": want, "SELECT $1::jsonb -> 'Ticket'": message{want},
		} {
			rows := map[string]func() pgx.Row{
				"pgx":          func() pgx.Row { return conn.QueryRow(ctx, query, arg) },
				"database/sql": func() pgx.Row { return o.sql.QueryRowContext(ctx, query, arg) },
			}
			if arg != (message{want}) { // the simple protocol cannot encode a struct as JSON
				rows["simple protocol"] = func() pgx.Row { return conn.QueryRow(ctx, query, pgx.QueryExecModeSimpleProtocol, arg) }
			}
			for client, row := range rows {
				got := ticket
				if want == ticket {
					got = fencedlock.Ticket{}
				}
				if err := row().Scan(&got); err != nil || got != want {
					t.Errorf("%s, %s: got %v, %v, want %v", client, query, got, err, want)
				}
			}
		}
	}
	for _, bad := range []any{7, "ticket", []byte(`"`), `"` + ticket.Text()} {
		if err := new(fencedlock.Ticket).Scan(bad); !errors.Is(err, fencedlock.ErrInvalidArgument) {
			t.Errorf("a %T: got %v, want ErrInvalidArgument", bad, err)
		}
	}
}

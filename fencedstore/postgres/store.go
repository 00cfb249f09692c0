package postgres

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
)

// DB is what a [Store] needs of pgx: a *pgxpool.Pool, a *pgx.Conn, or a wrapper around
// one of them. A pgx.Tx will not do, because a Store begins its own transactions; inside
// one of the caller's, use [Guard]. For the same reason a connection must have no open
// transaction: otherwise a call returns an [fencedstore.ErrInvalidArgument] before it
// sends anything. If a wrapper hides the connection, an open transaction goes unnoticed,
// and calls report commits that have not happened.
type DB interface {
	BeginTx(ctx context.Context, opts pgx.TxOptions) (pgx.Tx, error)
	SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults
}

// Defaults of [Options].
const (
	DefaultLockTimeout = 5 * time.Second
	DefaultIdleTimeout = 30 * time.Second
	DefaultEvictAfter  = time.Second
)

// Options change a [Store]. A nil *Options and the zero value mean the defaults.
type Options struct {
	// LockTimeout is how long a claim waits for the guarded transactions of
	// older holders to end before it fails with a *[BusyError], or, if it has a lease, tries
	// again. The context's deadline, the session's lock_timeout and three quarters of its
	// statement_timeout shorten it. Zero means DefaultLockTimeout; the least is a millisecond.
	LockTimeout time.Duration
	// IdleTimeout is how long a transaction of InTx may wait for its holder's
	// next statement before the server ends it. It is the backstop for a paused holder that
	// nobody evicts. The context's deadline and the session's
	// idle_in_transaction_session_timeout shorten it. Zero means DefaultIdleTimeout; the least
	// is a millisecond.
	IdleTimeout time.Duration
	// EvictAfter is how long a lock holder's claim waits for the transactions of older
	// holders before it ends their sessions. A claim whose deadline comes sooner evicts just
	// in time, if the older claim is at least this old. Zero means DefaultEvictAfter; the least
	// is a millisecond.
	EvictAfter time.Duration
	// DisableEviction makes claims end no session.
	DisableEviction bool
	// ClaimDB is a pool for claims, on the same database; it stays the caller's. By default
	// claims use the Store's DB. If that is a *pgxpool.Pool and stays exhausted for 100 ms,
	// they open up to two spare connections, and close them after a second without use. To
	// forbid that, set ClaimDB to the same pool.
	ClaimDB DB
	// Logger gets a warning for each eviction, and when one is not possible. Nil means
	// slog.Default().
	Logger *slog.Logger
	// Hooks are called on events. The default is none.
	Hooks *Hooks
}

// Hooks observe a store, for metrics and traces. Every field may be nil.
type Hooks struct {
	// Evicted is called by Claim, with its context, after it has ended sessions.
	Evicted func(ctx context.Context, e Eviction)
}

func (opts *Options) logger() *slog.Logger { return cmp.Or(opts.Logger, slog.Default()) }

// invalid returns the error for an argument, for a field of [Options], or for sql, a
// statement that could end the guard: see [Store.SendBatch].
func invalid(name, reason string) error {
	return &fencedstore.ArgumentError{Package: "postgres", Name: name, Reason: reason}
}

// Store guards work in one Postgres database. There is nothing to close.
// It is safe for concurrent use if the DB is: a pool is, a
// connection is not.
type Store struct {
	db      DB
	opts    Options
	claimer *claimer
}

var _ fencedstore.Claimer = (*Store)(nil)

// New returns a Store on db, which stays the caller's. It sends nothing; see
// [Store.Check]. A bad argument is an [fencedstore.ErrInvalidArgument].
func New(db DB, opts *Options) (*Store, error) {
	if missing(db) {
		return nil, invalid("db", "is nil")
	}
	o, err := opts.complete()
	if err != nil {
		return nil, err
	}
	return &Store{db: db, opts: o, claimer: newClaimer(newPgxClaimPool(db, o.ClaimDB), o)}, nil
}

// complete returns opts with the defaults filled in, or what is wrong with them.
func (opts *Options) complete() (Options, error) {
	var c Options
	if opts != nil {
		c = *opts
	}
	for _, o := range []struct {
		name  string
		value *time.Duration
		zero  time.Duration
	}{
		{"LockTimeout", &c.LockTimeout, DefaultLockTimeout},
		{"IdleTimeout", &c.IdleTimeout, DefaultIdleTimeout},
		{"EvictAfter", &c.EvictAfter, DefaultEvictAfter},
	} {
		if *o.value == 0 {
			*o.value = o.zero
		}
		if *o.value < time.Millisecond {
			return Options{}, invalid(o.name, fmt.Sprintf("is %v, less than a millisecond", *o.value))
		}
	}
	if c.ClaimDB != nil && missing(c.ClaimDB) {
		return Options{}, invalid("ClaimDB", "is a nil pointer")
	}
	return c, nil
}

// missing reports whether a database or a transaction is nil, or a nil pointer of any type.
func missing(db any) bool {
	return db == nil || reflect.ValueOf(db).Kind() == reflect.Pointer && reflect.ValueOf(db).IsNil()
}

// begun is what every call checks before it sends anything.
func begun(ctx context.Context, op string, f fencedstore.Fence) error {
	if err := f.Validate(); err != nil {
		return err
	}
	if err := live(ctx); err != nil {
		return failed(ctx, op, f, err)
	}
	return nil
}

package postgres

import (
	"context"
	"database/sql"
	"sync/atomic"

	"github.com/fenced-go/fenced/fencedstore"
)

// SQLStore claims fences through database/sql, with any driver that [NewConnector]
// supports. There is nothing to close. It is safe for concurrent use.
type SQLStore struct {
	db        *sql.DB
	opts      Options
	claimer   *claimer
	connector atomic.Pointer[connector] // the one that its calls pass through, if any
}

var _ fencedstore.Claimer = (*SQLStore)(nil)

// NewSQL returns an SQLStore on db, which stays the caller's and may be that of [OpenSQL].
// It sends nothing. Of opts, IdleTimeout does not apply and ClaimDB must be nil. A bad argument
// is an [fencedstore.ErrInvalidArgument].
//
// Claims open spare connections, as [Options].ClaimDB says, if db is from OpenSQL; with
// [NewConnector], after the first Check or claim. For a pool of their own, pass another db.
func NewSQL(db *sql.DB, opts *Options) (*SQLStore, error) {
	if db == nil {
		return nil, invalid("db", "is nil")
	}
	o, err := opts.complete()
	if err != nil {
		return nil, err
	}
	if o.ClaimDB != nil {
		return nil, invalid("ClaimDB", "is for pgx: pass the pool for claims as db")
	}
	s := &SQLStore{db: db, opts: o}
	s.claimer = newClaimer(&sqlClaimPool{store: s}, o)
	s.connector.Store(connectorOf(db))
	return s, nil
}

// sqlStoreKey marks the context of an SQLStore's calls, which a connector passes through.
type sqlStoreKey struct{}

func (s *SQLStore) unguarded(ctx context.Context) context.Context {
	return context.WithValue(fencedstore.WithoutFences(ctx), sqlStoreKey{}, s)
}

func (s *SQLStore) scan(ctx context.Context, query string, dest ...any) error {
	return s.db.QueryRowContext(s.unguarded(ctx), query).Scan(dest...)
}

// Check is [Store.Check].
func (s *SQLStore) Check(ctx context.Context) error {
	if err := check(ctx, s.scan); err != nil {
		return err
	}
	s.opts.warnIfCannotEvict(ctx, s.CheckEviction)
	return nil
}

// CheckEviction is [Store.CheckEviction].
func (s *SQLStore) CheckEviction(ctx context.Context) error { return checkEviction(ctx, s.scan) }

// Claim is [Store.Claim].
func (s *SQLStore) Claim(ctx context.Context, f fencedstore.Fence) error {
	return s.claimer.claim(ctx, f)
}

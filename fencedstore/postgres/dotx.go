package postgres

import (
	"context"
	"database/sql"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/dialect"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxconn"
	"github.com/fenced-go/fenced/internal/onetx"
)

// Embedding these makes a store a [fencedstore.TxStore].
type (
	pgxTxStore = onetx.Base[pgx.Tx]
	sqlTxStore = onetx.Base[*sql.Tx]
)

var (
	_ fencedstore.TxStore[pgx.Tx]  = (*Store)(nil)
	_ fencedstore.TxStore[*sql.Tx] = (*SQLStore)(nil)
)

// WithTxOptions returns a view of s that makes fencedlock.DoTx begin its transaction with opts.
// Unlike [Store.InTxOptions], DoTx supports read-only transactions at every isolation level.
func (s *Store) WithTxOptions(opts pgx.TxOptions) fencedstore.TxStore[pgx.Tx] {
	// The view keeps opts, and the caller may reuse the memory of its strings.
	opts.IsoLevel = pgx.TxIsoLevel(strings.Clone(string(opts.IsoLevel)))
	opts.AccessMode = pgx.TxAccessMode(strings.Clone(string(opts.AccessMode)))
	opts.DeferrableMode = pgx.TxDeferrableMode(strings.Clone(string(opts.DeferrableMode)))
	opts.BeginQuery = strings.Clone(opts.BeginQuery)
	opts.CommitQuery = strings.Clone(opts.CommitQuery)
	return onetx.NewBase(pgxDriver{s, opts})
}

// WithTxOptions is [Store.WithTxOptions] for database/sql.
func (s *SQLStore) WithTxOptions(opts sql.TxOptions) fencedstore.TxStore[*sql.Tx] {
	return s.newTxStore(opts)
}

func (s *SQLStore) newTxStore(opts sql.TxOptions) sqlTxStore {
	return onetx.NewBase(sqlDriver{sqlwrap.TxDriver{Package: pkg, Store: s, DB: s.pool.Handle.DB, Options: opts}, s})
}

// pgxDriver begins the transactions of DoTx on a Store.
type pgxDriver struct {
	store *Store
	opts  pgx.TxOptions
}

// Claimer implements [onetx.Driver].
func (d pgxDriver) Claimer() any { return d.store }

// Begin implements [onetx.Driver].
func (d pgxDriver) Begin(ctx context.Context) (onetx.Run[pgx.Tx], error) {
	return d.store.runner.Begin(ctx, d.store.database.Fences(ctx), d.opts)
}

// CanClaim implements [onetx.Driver]. It returns false if ClaimDB is set, because the role that
// runs the transaction may then lack the right to claim.
func (d pgxDriver) CanClaim() bool {
	return d.store.opts.ClaimDB == nil && d.store.claimer.PrefersUnflushed()
}

// ClaimAndBegin implements [onetx.Driver].
func (d pgxDriver) ClaimAndBegin(ctx context.Context) onetx.Run[pgx.Tx] {
	s := d.store
	claim, ok := s.claimer.Unflushed(ctx)
	if !ok {
		return nil
	}
	wait, stop := s.claimer.UntilExhausted(ctx)
	defer stop()
	conn, err := pgxconn.Acquire(wait, s.db)
	if err != nil {
		return nil
	}
	return s.runner.ClaimAndBegin(ctx, conn, claim, s.database.Fences(ctx), d.opts)
}

// sqlDriver begins the transactions of DoTx on an SQLStore.
type sqlDriver struct {
	sqlwrap.TxDriver
	store *SQLStore
}

// CanClaim implements [onetx.Driver]. Only pgx's driver can send a claim with BEGIN.
func (d sqlDriver) CanClaim() bool {
	return dialect.CanClaim(d.store.pool.Handle) && d.store.claimer.PrefersUnflushed()
}

// ClaimAndBegin implements [onetx.Driver].
func (d sqlDriver) ClaimAndBegin(ctx context.Context) onetx.Run[*sql.Tx] {
	claim, ok := d.store.claimer.Unflushed(ctx)
	if !ok {
		return nil
	}
	wait, stop := d.store.claimer.UntilExhausted(ctx)
	defer stop()
	conn, err := d.store.pool.Handle.DB.Conn(wait)
	if err != nil {
		return nil
	}
	tx := &sqlwrap.OneTx{Package: pkg, Claim: (*txguard.Statement)(&claim), Conn: conn}
	if tx.Begin(ctx, conn, &d.Options) != nil {
		return nil
	}
	return tx.Run
}

package faults_test

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/test/faults"
)

// sqlRegister reads and writes through a wrapped sql.DB, which takes the fences from the context.
type sqlRegister struct {
	db      *sql.DB
	store   sqlStore
	queries registerQueries
}

// sqlStore is the SQLStore of Postgres or MySQL.
type sqlStore interface {
	fencedstore.Claimer
	fencedstore.TxStore[*sql.Tx]
}

type registerQueries struct {
	read  string // its argument is the resource
	write string // its arguments come from writeArgs
}

func (s faultSetup) handleForClaims(db *sql.DB, open func() (*sql.DB, error)) (*sql.DB, error) {
	if !s.ClaimHandle {
		return db, nil
	}
	claimDB, err := open()
	if err != nil {
		return nil, err
	}
	claimDB.SetMaxOpenConns(4)
	claimDB.SetMaxIdleConns(4)
	return claimDB, nil
}

func (s sqlRegister) claimer() fencedstore.Claimer { return s.store }

func (s sqlRegister) read(ctx context.Context, f fencedstore.Fence) (value string, err error) {
	if rand.IntN(2) == 0 {
		err = s.db.QueryRowContext(ctx, s.queries.read, f.Resource).Scan(&value)
		return value, err
	}
	err = s.inTx(ctx, func(tx sqlTx) (err error) {
		value, err = tx.read(ctx, f)
		return err
	})
	return value, err
}

func (s sqlRegister) write(ctx context.Context, _ fencedstore.Fence, o *faults.Op) error {
	switch o.Path.Method {
	case faults.Statement:
		_, err := s.db.ExecContext(ctx, s.queries.write, writeArgs(o)...)
		return err
	case faults.Transaction:
		return s.inTx(ctx, func(tx sqlTx) error {
			return linger(ctx, func() error { return tx.write(ctx, o) })
		})
	default:
		return fmt.Errorf("database/sql has no method %q", o.Path.Method)
	}
}

func (s sqlRegister) doTx(ctx context.Context, l *fencedlock.Locker, resources []string, fn txFunc) error {
	return fencedlock.DoTx(ctx, l, s.store, resources, nil, func(ctx context.Context, tx *sql.Tx) error {
		return fn(ctx, sqlTx{tx, s.queries})
	})
}

func (s sqlRegister) inTx(ctx context.Context, fn func(sqlTx) error) error {
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	if err := fn(sqlTx{tx, s.queries}); err != nil {
		return err
	}
	return tx.Commit()
}

type sqlTx struct {
	tx      *sql.Tx
	queries registerQueries
}

func (t sqlTx) read(ctx context.Context, f fencedstore.Fence) (value string, err error) {
	err = t.tx.QueryRowContext(ctx, t.queries.read, f.Resource).Scan(&value)
	return value, err
}

func (t sqlTx) write(ctx context.Context, o *faults.Op) error {
	_, err := t.tx.ExecContext(ctx, t.queries.write, writeArgs(o)...)
	return err
}

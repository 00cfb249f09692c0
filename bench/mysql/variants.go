package main

import (
	"context"
	"database/sql"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
)

const (
	updateText = "UPDATE account SET balance = balance + 1 WHERE id = ?"
	setSize    = 100
)

type bank struct {
	bare, wrapped *sql.DB
	store         *mysql.SQLStore
	set           []fencedstore.Tenure
	lastID        atomic.Int64
}

// lease is a stub of a Locker's lease. It never expires. If a fence had no lease, the store would
// spend extra round trips to set an idle timeout in each transaction.
type lease struct{ stores []fencedstore.Claimer }

func (*lease) Remaining() time.Duration        { return time.Hour }
func (*lease) Released() bool                  { return false }
func (l *lease) Stores() []fencedstore.Claimer { return l.stores }

func newBank(ctx context.Context, bare, wrapped *sql.DB) (*bank, error) {
	store, err := mysql.NewSQL(wrapped, nil)
	if err != nil {
		return nil, err
	}
	b := &bank{bare: bare, wrapped: wrapped, store: store, set: make([]fencedstore.Tenure, setSize)}
	for i := range b.set {
		if b.set[i], err = b.claim(ctx, fmt.Sprint("account/", i)); err != nil {
			return nil, err
		}
	}
	return b, nil
}

// claim creates a fence for resource and records it in the database. It stands in for acquiring a
// lock.
func (b *bank) claim(ctx context.Context, resource string) (fencedstore.Tenure, error) {
	t := fencedstore.Tenure{
		Fence: fencedstore.Fence{Resource: resource, ID: b.lastID.Add(1), Holder: fencedstore.NewHolder()},
		Lease: &lease{[]fencedstore.Claimer{b.store}},
	}
	ctx, cancel := context.WithTimeout(fencedstore.WithTenures(ctx, t), time.Minute)
	defer cancel()
	return t, b.store.Claim(ctx, t.Fence)
}

func (b *bank) variants() []rounds.Variant {
	return []rounds.Variant{
		variant("update", update, b.bare, nil),
		variant("unfenced", update, b.wrapped, nil),
		variant("single", update, b.wrapped, b.set[:1]),
		variant("tx", updateInTx, b.bare, nil),
		variant("guarded", updateInTx, b.wrapped, b.set[:1]),
		variant("set", updateInTx, b.wrapped, b.set),
		{Name: "claim", Do: func(ctx context.Context, worker int) error {
			_, err := b.claim(ctx, fmt.Sprint("worker/", worker))
			return err
		}},
	}
}

func variant(name string, op func(context.Context, *sql.DB, int) error, db *sql.DB, tenures []fencedstore.Tenure) rounds.Variant {
	return rounds.Variant{Name: name, Do: func(ctx context.Context, worker int) error {
		// A real Locker passes a cancellable context, which makes the driver slower.
		ctx, cancel := context.WithCancel(fencedstore.WithTenures(ctx, tenures...))
		defer cancel()
		return op(ctx, db, 1+worker)
	}}
}

func update(ctx context.Context, db *sql.DB, id int) error {
	_, err := db.ExecContext(ctx, updateText, id)
	return err
}

func updateInTx(ctx context.Context, db *sql.DB, id int) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	if _, err := tx.ExecContext(ctx, updateText, id); err != nil {
		return err
	}
	return tx.Commit()
}

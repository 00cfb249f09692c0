package sqlwrap

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/internal/onetx"
	"github.com/fenced-go/fenced/internal/panics"
)

// TxDriver implements [onetx.Driver] on a wrapped sql.DB. It begins each transaction after an
// ordinary claim. A store that can send its claim with BEGIN overrides CanClaim and ClaimAndBegin.
type TxDriver struct {
	Package storekit.Package
	Store   fencedstore.Claimer
	DB      *sql.DB
	Options sql.TxOptions
}

// Claimer implements [onetx.Driver].
func (d TxDriver) Claimer() any { return d.Store }

// Begin implements [onetx.Driver].
func (d TxDriver) Begin(ctx context.Context) (onetx.Run[*sql.Tx], error) {
	tx := &OneTx{Package: d.Package}
	if err := tx.Begin(ctx, d.DB, &d.Options); err != nil {
		return nil, err
	}
	return tx.Run, nil
}

// CanClaim implements [onetx.Driver].
func (TxDriver) CanClaim() bool { return false }

// ClaimAndBegin implements [onetx.Driver].
func (TxDriver) ClaimAndBegin(context.Context) onetx.Run[*sql.Tx] { return nil }

// OneTx runs the transaction of fencedlock.DoTx, and records whether it committed.
//
// We need our own record because the user's callback may end the transaction itself. After that,
// database/sql only returns sql.ErrTxDone, which does not tell a commit from a rollback.
type OneTx struct {
	Package storekit.Package
	// Claim, if not nil, is committed just before BEGIN, in the same round trip. See [TxOptions].
	Claim *txguard.Statement
	// Conn is closed when the transaction has ended, or could not begin. It may be nil.
	Conn *sql.Conn

	ctx         context.Context // the context passed to Begin; tx rolls back when it ends
	tx          *sql.Tx
	guarded     bool
	commitTried bool
	commitErr   error
}

type oneTxKey struct{}

// Beginner is an sql.DB or an sql.Conn.
type Beginner interface {
	BeginTx(ctx context.Context, opts *sql.TxOptions) (*sql.Tx, error)
}

// Begin begins the transaction, guarded by the fences of ctx. If Begin succeeds, the caller must
// call Run, which ends the transaction.
func (o *OneTx) Begin(ctx context.Context, db Beginner, opts *sql.TxOptions) (err error) {
	defer panics.CleanUp(func() {
		if o.tx == nil || !o.guarded {
			o.end()
		}
	})
	o.ctx = ctx
	if o.tx, err = db.BeginTx(context.WithValue(ctx, oneTxKey{}, o), opts); err != nil {
		return storekit.WithContextErr(ctx, err)
	}
	if !o.guarded {
		return o.Package.Invalid("store", "is on a handle that guards nothing: DoTx needs one from OpenSQL or NewConnector")
	}
	return nil
}

// Run calls fn, commits if fn returns nil, and otherwise rolls back. It implements onetx.Run.
func (o *OneTx) Run(_ context.Context, fn func(tx *sql.Tx) error) error {
	defer panics.CleanUp(o.end)
	if o.Conn != nil {
		// The end of the context rolls the transaction back, but leaves o.Conn in use. fn may be waiting
		// for that very connection. Close waits until the transaction has ended.
		stop := context.AfterFunc(o.ctx, func() { _ = o.Conn.Close() })
		defer stop()
	}
	err := fn(o.tx)
	if err == nil && !o.commitTried {
		return o.commit()
	}
	switch {
	case err == nil:
		return o.commitErr
	case o.commitTried && o.commitErr == nil:
		return &fencedstore.CallbackError{Err: err}
	case errors.Is(o.commitErr, fencedstore.ErrUnknownOutcome) && !errors.Is(err, fencedstore.ErrUnknownOutcome):
		return fmt.Errorf("%w; %w", err, o.commitErr)
	case errors.Is(err, sql.ErrTxDone):
		return storekit.WithContextErr(o.ctx, err)
	}
	return err
}

func (o *OneTx) commit() error {
	err := o.tx.Commit()
	if !o.commitTried && errors.Is(err, sql.ErrTxDone) && o.ctx.Err() == nil {
		return fmt.Errorf("%s: the function rolled the transaction back: %w", o.Package, err)
	}
	return storekit.WithContextErr(o.ctx, err)
}

func (o *OneTx) end() {
	if o.tx != nil {
		_ = o.tx.Rollback()
	}
	if o.Conn != nil {
		_ = o.Conn.Close()
	}
}

// observedTx is a driver.Tx that records the result of Commit in a OneTx.
type observedTx struct {
	*guardedTx
	one *OneTx
}

// Commit implements driver.Tx.
func (t observedTx) Commit() error {
	t.one.commitErr = t.guardedTx.Commit()
	t.one.commitTried = true
	return t.one.commitErr
}

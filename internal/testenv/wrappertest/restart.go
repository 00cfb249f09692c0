package wrappertest

import (
	"crypto/rand"
	"database/sql"
	"fmt"
	"strings"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

// Services with row-level security switch to a role that may not guard.
func roleOfTheTransactionNeedsNoRightToGuard(w Client) {
	role := "tenant_" + strings.ToLower(rand.Text())
	check(w.T, w.Exec(w.T.Context(), "CREATE ROLE "+role+"; GRANT ALL ON account TO "+role))
	defer func() { check(w.T, w.Exec(w.T.Context(), "DROP OWNED BY "+role+"; DROP ROLE "+role)) }()
	ctx, _ := w.lock(w.deadline(), "r", 1)
	for _, early := range []string{"LOCK account", "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", "LOCK account; SET LOCAL ROLE " + role} {
		var user string
		w.Want(early, w.inTxOptions(ctx, repeatableRead, func(tx Handle) error {
			check(w.T, tx.Exec(ctx, "SET LOCAL ROLE "+role))
			check(w.T, tx.Exec(ctx, early))
			return tx.Scan(ctx, PayOne+" RETURNING current_user::text", &user)
		}), nil)
		if user != role {
			w.T.Errorf("%s: the write ran as %q, want %q", early, user, role)
		}
	}
	w.WantBalance(97)
}

func readOnlyTransactionImportsASnapshot(w Client) {
	ctx, _ := w.lock(w.deadline(), "r", 1)
	opts := sql.TxOptions{Isolation: sql.LevelRepeatableRead, ReadOnly: true}
	var snapshot, got string
	check(w.T, w.Bare().mustBegin(ctx, opts).Scan(ctx, "SELECT pg_export_snapshot()", &snapshot))
	check(w.T, w.Exec(ctx, PayOne))
	tx := w.mustBegin(ctx, opts)
	check(w.T, tx.Exec(ctx, "SET TRANSACTION SNAPSHOT '"+snapshot+"'"))
	check(w.T, tx.Scan(ctx, "SELECT balance || ' ' || current_setting('transaction_read_only') FROM account WHERE id = 7", &got))
	if got != "100 on" {
		w.T.Errorf("got the balance and mode %q, want 100 on", got)
	}
}

func transactionWritesAfterItImportsASnapshot(w Client) {
	ctx, _ := w.lock(w.deadline(), "r", 1)
	var snapshot string
	check(w.T, w.Bare().mustBegin(ctx, repeatableRead).Scan(ctx, "SELECT pg_export_snapshot()", &snapshot))
	w.Want("the write", w.inTxOptions(ctx, repeatableRead, func(tx Handle) error {
		check(w.T, tx.Exec(ctx, "SET TRANSACTION SNAPSHOT '"+snapshot+"'"))
		return tx.Exec(ctx, PayOne)
	}), nil)
	w.WantBalance(99)
}

// The wrapper sends the savepoint and the table lock ahead of the guard. If the server then rejects
// the whole string, the caller's ROLLBACK TO finds that early savepoint, and drops the guard.
func savepointBeforeATableLockKeepsTheFence(w Client) {
	ctx, lease := w.lock(w.deadline(), "r", 1)
	err := w.inTxOptions(ctx, repeatableRead, func(tx Handle) error {
		if tx.Exec(ctx, "SAVEPOINT a; LOCK account; UPDATE") == nil {
			w.T.Error("got nil, want a syntax error")
		}
		check(w.T, tx.Exec(ctx, "ROLLBACK TO a"))
		lease.lost.Store(true)
		w.Hold(w.deadline(), "r", 2)
		return tx.Exec(ctx, PayOne)
	})
	if sqlState(err) != "40001" { // the successor's claim is newer than the snapshot
		w.T.Errorf("got %v, want a serialization failure", err)
	}
	w.WantBalance(100)
}

func handleMayBeWrappedTwice(w Client) {
	c, err := fencedpg.NewConnector(dsnConnector{w.DB.Driver(), w.URL}, nil)
	check(w.T, err)
	db := sql.OpenDB(c)
	defer func() { _ = db.Close() }()
	stale, _ := w.lock(w.deadline(), "r", 1)
	held, _ := w.lock(w.deadline(), "r", 2)
	n := numbering{statements: []string{"SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", "LOCK account", PayOne}}
	w.Want("held", n.run(held, sqlHandle(db)), nil)
	w.Want("stale", n.run(stale, sqlHandle(db)), fencedstore.ErrStale)
	w.Want("stale statement", sqlHandle(db).Exec(stale, PayOne), fencedstore.ErrStale)
	w.WantBalance(99)
}

// While a holder waits for a leading table lock it has no guard, so a successor gets through.
func holderOvertakenAtATableLockIsRefused(w Client) {
	check(w.T, w.Exec(w.T.Context(), createInvoices))
	for i, statements := range [][]string{{lockInvoices, addInvoice}, {lockInvoices + "; " + addInvoice}} {
		resource := fmt.Sprint("r", i)
		ctx, _ := w.lock(w.deadline(), resource, 1)
		blocker := w.Bare().mustBegin(ctx, sql.TxOptions{})
		check(w.T, blocker.Exec(ctx, lockInvoices))
		wait := w.startBlocked(func() error { return numbering{opts: repeatableRead, statements: statements}.run(ctx, w.Handle) })
		w.Hold(w.deadline(), resource, 2)
		check(w.T, blocker.commit())
		w.Want(statements[0], wait(), fencedstore.ErrStale)
	}
	var count int64
	if err := w.Scan(w.T.Context(), "SELECT count(*) FROM invoice", &count); err != nil || count != 0 {
		w.T.Errorf("got %d invoices, %v, want none", count, err)
	}
}

package wrappertest

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

const (
	createInvoices = "CREATE TABLE invoice (number bigint)"
	lockInvoices   = "LOCK TABLE invoice IN EXCLUSIVE MODE"
	addInvoice     = "INSERT INTO invoice SELECT coalesce(max(number), 0) + 1 FROM invoice"
	badSetting     = "SET LOCAL lock_timeout = 'never'"

	repeatableByDefault = "&default_transaction_isolation=repeatable%20read"
)

var repeatableRead = sql.TxOptions{Isolation: sql.LevelRepeatableRead}

// numbering is a way to lock the table and add the next invoice.
type numbering struct {
	params     string
	opts       sql.TxOptions
	statements []string
	batch      bool
	outside    bool // of a transaction
}

var numberings = map[string]numbering{
	"repeatable read":     {opts: repeatableRead, statements: []string{lockInvoices, addInvoice}},
	"serializable":        {opts: sql.TxOptions{Isolation: sql.LevelSerializable}, statements: []string{lockInvoices, addInvoice}},
	"short form":          {opts: repeatableRead, statements: []string{"/* next */ lock invoice;", addInvoice}},
	"after SET LOCAL":     {opts: repeatableRead, statements: []string{"SET LOCAL lock_timeout = '1min'", lockInvoices, addInvoice}},
	"after SAVEPOINT":     {opts: repeatableRead, statements: []string{"SAVEPOINT s", lockInvoices, addInvoice}},
	"after RELEASE":       {opts: repeatableRead, statements: []string{"SAVEPOINT s", "LOCK entry IN SHARE MODE", "RELEASE s", lockInvoices, addInvoice}},
	"after ROLLBACK TO":   {opts: repeatableRead, statements: []string{"SAVEPOINT s", "LOCK entry IN SHARE MODE", "ROLLBACK TO s", lockInvoices, addInvoice}},
	"after a failure":     {opts: repeatableRead, statements: []string{"SAVEPOINT s", badSetting, "ROLLBACK TO s", lockInvoices, addInvoice}},
	"after NOTIFY":        {opts: repeatableRead, statements: []string{"NOTIFY c", lockInvoices, addInvoice}},
	"after a comment":     {opts: repeatableRead, statements: []string{"-- ping", lockInvoices, addInvoice}},
	"BEGIN as text":       {statements: []string{"BEGIN ISOLATION LEVEL REPEATABLE READ", lockInvoices, addInvoice}},
	"SET TRANSACTION":     {statements: []string{"SET TRANSACTION ISOLATION LEVEL REPEATABLE READ", lockInvoices, addInvoice}},
	"two locks":           {opts: repeatableRead, statements: []string{"LOCK TABLE entry IN SHARE MODE", lockInvoices, addInvoice}},
	"one text":            {opts: repeatableRead, statements: []string{lockInvoices + "; " + addInvoice}},
	"session default":     {params: repeatableByDefault, statements: []string{lockInvoices, addInvoice}},
	"without transaction": {params: repeatableByDefault, statements: []string{lockInvoices + "; " + addInvoice}, outside: true},
	// In the other modes pgx describes the INSERT first, which takes the snapshot on a bare pool too.
	"one batch":        {params: "&default_query_exec_mode=exec", opts: repeatableRead, statements: []string{lockInvoices, addInvoice}, batch: true},
	"one simple batch": {params: "&default_query_exec_mode=simple_protocol", opts: repeatableRead, statements: []string{lockInvoices, addInvoice}, batch: true},
}

func (n numbering) run(ctx context.Context, h Handle) error {
	send := func(tx Handle) error {
		if n.batch {
			return tx.batch(ctx, n.statements...)
		}
		for _, statement := range n.statements {
			if err := tx.Exec(ctx, statement); err != nil && statement != badSetting {
				return err
			}
		}
		return nil
	}
	if n.outside {
		return send(h)
	}
	return h.inTxOptions(ctx, n.opts, send)
}

// wantNextNumber runs add while the holder of another lock is adding invoice 1.
func (w Client) wantNextNumber(first context.Context, what string, add func() error) {
	w.T.Helper()
	check(w.T, w.Exec(w.T.Context(), "DELETE FROM invoice"))
	tx := w.mustBegin(first, repeatableRead)
	check(w.T, tx.Exec(first, lockInvoices))
	check(w.T, tx.Exec(first, addInvoice))
	wait := w.startBlocked(add)
	check(w.T, tx.commit())
	w.Want(what, wait(), nil)
	var got string
	if err := w.Scan(w.T.Context(), "SELECT string_agg(number::text, ' ' ORDER BY number) FROM invoice", &got); err != nil || got != "1 2" {
		w.T.Errorf("%s: got the numbers %q, %v, want 1 2", what, got, err)
	}
}

func tableLockComesBeforeTheSnapshot(w Client) {
	testenv.SkipIfShort(w.T)
	check(w.T, w.Exec(w.T.Context(), createInvoices))
	for name, n := range numberings {
		lacksBatch := n.batch && !w.Driver.isRepo()
		cannotSend := name == "after a comment" && w.Driver.Name == "pg" // nor can bare pgdriver
		if lacksBatch || cannotSend {
			continue
		}
		w.subtest(name, func(w Client) {
			second := w.with(n.params, fencedpg.Options{})
			bare := second.Bare()
			a, _ := w.lock(w.deadline(), "first "+name, 1)
			b, _ := second.lock(w.deadline(), "second "+name, 1)
			w.wantNextNumber(a, "bare", func() error { return n.run(b, bare.Handle) })
			w.wantNextNumber(a, "wrapped", func() error { return n.run(b, second.Handle) })
		})
	}
	if store, ok := w.Store.(*fencedpg.Store); ok {
		w.subtest("InTxOptions", func(w Client) { w.wantNextNumberInTxOptions(store) })
	}
}

func (w Client) wantNextNumberInTxOptions(store *fencedpg.Store) {
	a, _ := w.lock(w.deadline(), "first", 1)
	b, _ := w.lock(w.deadline(), "second", 1)
	f, err := fencedstore.FromContext(b)
	check(w.T, err)
	w.wantNextNumber(a, "wrapped", func() error {
		return store.InTxOptions(b, f, pgxOptions(repeatableRead), func(tx pgx.Tx) error {
			if _, err := tx.Exec(b, lockInvoices); err != nil {
				return err
			}
			return errorOf(tx.Exec(b, addInvoice))
		})
	})
}

func failedTableLockIsTheDriversError(w Client) {
	check(w.T, w.Exec(w.T.Context(), createInvoices))
	ctx, _ := w.lock(w.deadline(), "r", 1)
	bare := w.Bare()
	check(w.T, bare.mustBegin(ctx, sql.TxOptions{}).Exec(ctx, lockInvoices))
	for text, state := range map[string]string{
		lockInvoices + " NOWAIT":                "55P03",
		lockInvoices + " NOWAIT; " + addInvoice: "55P03",
		"LOCK TABLE missing":                    "42P01",
	} {
		n := numbering{opts: repeatableRead, statements: []string{text}}
		w.wantDriverError(text, n.run(ctx, w.Handle), n.run(ctx, bare.Handle), state)
	}
}

func tableLockDoesNotLetAStaleHolderWrite(w Client) {
	check(w.T, w.Exec(w.T.Context(), createInvoices))
	stale, _ := w.lock(w.T.Context(), "r", 1)
	w.lock(w.T.Context(), "r", 2)
	for name, n := range numberings {
		if !n.batch || w.Driver.isRepo() {
			w.subtest(name, func(w Client) {
				w = w.with(n.params, fencedpg.Options{})
				w.Want("stale", n.run(w.withDeadline(stale), w.Handle), fencedstore.ErrStale)
			})
		}
	}
	var count int64
	if err := w.Scan(w.T.Context(), "SELECT count(*) FROM invoice", &count); err != nil || count != 0 {
		w.T.Errorf("got %d invoices, %v, want none", count, err)
	}
}

package wrappertest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

func strictWrapperRefusesCallsWithoutAFence(w Client) {
	strict, ctx := Open(w.T, w.Driver, w.URL, true), w.T.Context()
	pay := func(tx Handle) error { return tx.Exec(ctx, PayOne) }
	w.Want("exec", pay(strict.Handle), fencedstore.ErrNoFence)
	w.Want("query", strict.Scan(ctx, ReadBalance, new(int64)), fencedstore.ErrNoFence)
	w.Want("begin", strict.InTx(ctx, pay), fencedstore.ErrNoFence)
	w.Want("in a guarded transaction", strict.InTx(strict.Hold(ctx, "r", 1), pay), nil)
	w.Want("not strict", errors.Join(pay(w.Handle), w.InTx(ctx, pay), w.Exec(ctx, "VACUUM account")), nil)
	w.Want("malformed fence", w.Exec(fencedstore.NewContext(ctx, fencedstore.Fence{}), PayOne), fencedstore.ErrInvalidFence)
	w.WantBalance(97)
}

// wantGuarded checks that an open transaction keeps a newer claim of resource waiting.
func (w Client) wantGuarded(resource string) {
	w.T.Helper()
	db := w.DB
	if db == nil {
		db, _ = openWrapped(w.T, Pgx, w.URL, false)
	}
	hasty, err := fencedpg.NewSQL(db, &fencedpg.Options{LockTimeout: 10 * time.Millisecond})
	check(w.T, err)
	err = hasty.Claim(w.T.Context(), fencedstore.Fence{Resource: resource, ID: 99, Holder: "successor"})
	if busy, ok := errors.AsType[*fencedpg.BusyError](err); !ok || len(busy.PIDs) != 1 {
		w.T.Errorf("a newer claim of %s: got %v, want one session in its way", resource, err)
	}
}

func fenceThatJoinsAnOpenTransactionGuardsIt(w Client) {
	stale := w.Hold(w.T.Context(), "r", 1)
	for i, began := range []context.Context{w.T.Context(), w.Hold(w.T.Context(), "other", 1)} {
		id := int64(i + 2) // the COMMIT as text can spend the fences
		held := w.Hold(w.Hold(w.T.Context(), "r", id), "inner", id)
		w.Want("held", w.InTx(began, func(tx Handle) error {
			defer w.wantGuarded("r")
			return errors.Join(tx.Exec(held, PayOne), tx.Exec(held, "SAVEPOINT s; ROLLBACK TO s"), tx.Exec(held, "SELECT 1"))
		}), nil)
		careless := func(ctx context.Context, first string) error {
			return w.InTx(began, func(tx Handle) error {
				_, _, _ = tx.Exec(began, first), tx.Exec(ctx, PayOne), tx.Exec(began, PayOne)
				return nil
			})
		}
		w.Want("stale", careless(stale, PayOne), fencedstore.ErrStale)
		w.Want("stale in a savepoint", careless(stale, "SAVEPOINT s"), fencedstore.ErrStale)
		if careless(held, "COMMIT") == nil {
			w.T.Error("after a COMMIT as text: got no error")
		}
	}
	w.WantBalance(98)
}

func sqlThatWouldEscapeTheGuardIsRefused(w Client) {
	ctx := w.Hold(w.T.Context(), "r", 1)
	for _, text := range []string{"COMMIT AND CHAIN", "COMMIT; BEGIN", PayOne + "; END", "ROLLBACK"} {
		w.Want(text, w.Exec(ctx, text), fencedstore.ErrInvalidArgument)
		w.Want(text+" in a transaction", w.InTx(ctx, func(tx Handle) error {
			_, _, _ = tx.Exec(ctx, PayOne), tx.Exec(w.T.Context(), text), tx.Exec(ctx, PayOne)
			return nil
		}), fencedstore.ErrInvalidArgument)
	}
	w.Want("BEGIN", w.Exec(ctx, "BEGIN"), fencedstore.ErrInvalidArgument)
	w.Want("VACUUM", w.Exec(ctx, "VACUUM"), fencedstore.ErrInvalidArgument)
	if w.Exec(ctx, "DO 'BEGIN COMMIT; "+PayOne+"; END'") == nil {
		w.T.Error("a COMMIT in DO: got no error")
	}
	w.Want("DO", w.Exec(ctx, "ANALYZE account; DO 'BEGIN "+PayOne+"; END'"), nil)
	w.WantBalance(99)
}

func procedureThatCommitsGetsARemedy(w Client) {
	const call = "CALL pay()"
	check(w.T, w.Exec(w.T.Context(), "CREATE PROCEDURE pay() LANGUAGE plpgsql AS 'BEGIN "+PayOne+"; COMMIT; END'"))
	ctx := w.Hold(w.T.Context(), "r", 1)
	results := map[string]error{
		"exec":  w.Exec(ctx, call),
		"query": w.Scan(ctx, call, new(int64)),
		"DO":    w.Exec(ctx, "DO 'BEGIN COMMIT; END'"),
	}
	if w.batch != nil {
		results["batch"] = w.batch(ctx, PayOne, call)
	}
	for name, err := range results {
		w.Want(name, err, fencedstore.ErrInvalidArgument)
		if sqlState(err) != "2D000" || strings.Count(fmt.Sprint(err), "WithoutFences") != 1 {
			w.T.Errorf("%s: got %v, want the server's error, and the remedy once", name, err)
		}
	}
	w.WantBalance(100)
	w.Want("the remedy", w.Exec(fencedstore.WithoutFences(ctx), call), nil)
	w.WantBalance(99)
}

func transactionModesWorkUnderTheGuard(w Client) {
	ctx := w.Hold(w.T.Context(), "r", 1)
	for first, opts := range map[string]sql.TxOptions{
		"SELECT 1": {Isolation: sql.LevelSerializable, ReadOnly: true},
		"SET TRANSACTION ISOLATION LEVEL SERIALIZABLE":            {ReadOnly: true},
		"SET TRANSACTION ISOLATION LEVEL SERIALIZABLE, READ ONLY": {},
	} {
		tx, err := w.begin(ctx, opts)
		check(w.T, err)
		var mode string
		w.Want(first, tx.Exec(ctx, first), nil)
		w.wantGuarded("r")
		err = tx.Scan(ctx, "SELECT current_setting('transaction_isolation') || ' ' || current_setting('transaction_read_only')", &mode)
		if err := errors.Join(err, tx.commit()); err != nil || mode != "serializable on" {
			w.T.Errorf("%s: got mode %q, %v; want %q and no error", first, mode, err, "serializable on")
		}
	}
}

func commitSaysWhetherTheTransactionHadFailed(w Client) {
	ctx := w.Hold(w.T.Context(), "r", 1)
	for _, recovers := range []bool{false, true} {
		err := fencedpg.CommitOutcome(w.InTx(ctx, func(tx Handle) error {
			check(w.T, tx.Exec(ctx, PayOne+"; SAVEPOINT s"))
			_ = tx.Scan(ctx, "SELECT 1 / (id - 7) FROM account", new(int64))
			if recovers {
				return tx.Exec(ctx, "ROLLBACK TO s")
			}
			return nil
		}))
		if (err == nil) != recovers || errors.Is(err, fencedstore.ErrUnknownOutcome) {
			w.T.Errorf("recovers %t: got %v; want nil if the transaction recovers, else an error other than ErrUnknownOutcome", recovers, err)
		}
	}
	w.WantBalance(99)
}

func pausedTransactionOfAWrapperEndsAfterIdleTimeout(w Client) {
	const idle = 200 * time.Millisecond
	hasty := pgxHandle(newStore(w.T, w.Driver, w.URL, &fencedpg.Options{IdleTimeout: idle}).RepoWith(nil))
	if w.DB != nil {
		db, err := fencedpg.OpenSQL(w.Driver.Name, w.URL, &fencedpg.ConnectorOptions{IdleTimeout: idle})
		check(w.T, err)
		defer func() { _ = db.Close() }()
		hasty = sqlHandle(db)
	}
	ctx := w.Hold(w.Hold(w.T.Context(), "outer", 1), "r", 1)
	err := hasty.InTx(ctx, func(tx Handle) error {
		defer w.Hold(w.T.Context(), "r", 2) // returns when the server has ended the transaction
		return tx.Exec(ctx, PayOne)
	})
	if err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) {
		w.T.Errorf("got %v, want a certain failure", err)
	}
	w.WantBalance(100)
}

func wrappersWorkWithOtherServerSettingsAndBehindAPooler(direct Client) {
	check(direct.T, direct.Exec(direct.T.Context(), `DO $$ BEGIN
			EXECUTE format('ALTER DATABASE %1$I SET default_transaction_isolation = serializable; ALTER DATABASE %1$I SET bytea_output = escape', current_database());
		END $$`))
	url := testenv.NewPgBouncer(direct.T, direct.URL, "ignore_startup_parameters = extra_float_digits").URL(direct.T, direct.URL)
	w := Open(direct.T, direct.Driver, url+direct.Driver.PoolerParams, false)
	ctx := w.Hold(w.Hold(direct.T.Context(), "r", 1), "inner", 1)
	w.Want("held", w.Exec(ctx, PayOne), nil)
	w.Hold(direct.T.Context(), "r", 2)
	w.Want("stale", w.Exec(ctx, PayOne), fencedstore.ErrStale)
	w.WantBalance(99)
}

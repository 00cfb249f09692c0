package drivers_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestStrictWrapperRefusesCallsWithoutAFence(t *testing.T) {
	t.Parallel()
	forClients(t, allClients, func(w wrapped) {
		strict, ctx := wrap(w.t, w.client, w.url, true), t.Context()
		pay := func(tx handle) error { return tx.exec(ctx, payOne) }
		w.want("exec", pay(strict.handle), fencedstore.ErrNoFence)
		w.want("query", strict.scan(ctx, readBalance, new(int64)), fencedstore.ErrNoFence)
		w.want("begin", strict.inTx(ctx, pay), fencedstore.ErrNoFence)
		w.want("in a guarded transaction", strict.inTx(strict.hold(ctx, "r", 1), pay), nil)
		w.want("not strict", errors.Join(pay(w.handle), w.inTx(ctx, pay), w.exec(ctx, "VACUUM account")), nil)
		w.want("malformed fence", w.exec(fencedstore.NewContext(ctx, fencedstore.Fence{}), payOne), fencedstore.ErrInvalidFence)
		w.wantBalance(97)
	})
}

// wantGuarded checks that an open transaction keeps a newer claim of resource waiting.
func (w wrapped) wantGuarded(resource string) {
	w.t.Helper()
	db := w.db
	if db == nil {
		db = openSQL(w.t, "pgx", w.url)
	}
	hasty, err := fencedpg.NewSQL(db, &fencedpg.Options{LockTimeout: 10 * time.Millisecond})
	check(w.t, err)
	err = hasty.Claim(w.t.Context(), fencedstore.Fence{Resource: resource, ID: 99, Holder: "successor"})
	if busy, ok := errors.AsType[*fencedpg.BusyError](err); !ok || len(busy.PIDs) != 1 {
		w.t.Errorf("a newer claim of %s: got %v, want one session in its way", resource, err)
	}
}

func TestFenceThatJoinsAnOpenTransactionGuardsIt(t *testing.T) {
	t.Parallel()
	forClients(t, allClients, func(w wrapped) {
		stale := w.hold(t.Context(), "r", 1)
		held := w.hold(w.hold(t.Context(), "r", 2), "inner", 1)
		for _, began := range []context.Context{t.Context(), w.hold(t.Context(), "other", 1)} {
			w.want("held", w.inTx(began, func(tx handle) error {
				defer w.wantGuarded("r")
				return errors.Join(tx.exec(held, payOne), tx.exec(held, "SAVEPOINT s; ROLLBACK TO s"), tx.exec(held, "SELECT 1"))
			}), nil)
			careless := func(ctx context.Context, first string) error {
				return w.inTx(began, func(tx handle) error {
					_, _, _ = tx.exec(began, first), tx.exec(ctx, payOne), tx.exec(began, payOne)
					return nil
				})
			}
			w.want("stale", careless(stale, payOne), fencedstore.ErrStale)
			w.want("in a savepoint", careless(held, "SAVEPOINT s"), fencedpg.ErrSavepoint)
			if careless(held, "COMMIT") == nil {
				w.t.Error("after a COMMIT as text: got no error")
			}
		}
		w.wantBalance(98)
	})
}

func TestSQLThatWouldEscapeTheGuardIsRefused(t *testing.T) {
	t.Parallel()
	forClients(t, allClients, func(w wrapped) {
		ctx := w.hold(t.Context(), "r", 1)
		for _, text := range []string{"COMMIT AND CHAIN", "COMMIT; BEGIN", payOne + "; END", "ROLLBACK"} {
			w.want(text, w.exec(ctx, text), fencedstore.ErrInvalidArgument)
			w.want(text+" in a transaction", w.inTx(ctx, func(tx handle) error {
				_, _, _ = tx.exec(ctx, payOne), tx.exec(t.Context(), text), tx.exec(ctx, payOne)
				return nil
			}), fencedstore.ErrInvalidArgument)
		}
		w.want("BEGIN", w.exec(ctx, "BEGIN"), fencedstore.ErrInvalidArgument)
		w.want("VACUUM", w.exec(ctx, "VACUUM"), fencedstore.ErrInvalidArgument)
		if w.exec(ctx, "DO 'BEGIN COMMIT; "+payOne+"; END'") == nil {
			w.t.Error("a COMMIT in DO: got no error")
		}
		w.want("DO", w.exec(ctx, "ANALYZE account; DO 'BEGIN "+payOne+"; END'"), nil)
		w.wantBalance(99)
	})
}

func TestTransactionModesWorkUnderTheGuard(t *testing.T) {
	t.Parallel()
	forClients(t, allClients, func(w wrapped) {
		ctx := w.hold(t.Context(), "r", 1)
		for first, opts := range map[string]sql.TxOptions{
			"SELECT 1": {Isolation: sql.LevelSerializable, ReadOnly: true},
			"SET TRANSACTION ISOLATION LEVEL SERIALIZABLE":            {ReadOnly: true},
			"SET TRANSACTION ISOLATION LEVEL SERIALIZABLE, READ ONLY": {},
		} {
			tx, err := w.begin(ctx, opts)
			check(w.t, err)
			var mode string
			w.want(first, tx.exec(ctx, first), nil)
			w.wantGuarded("r")
			err = tx.scan(ctx, "SELECT current_setting('transaction_isolation') || ' ' || current_setting('transaction_read_only')", &mode)
			if err := errors.Join(err, tx.commit()); err != nil || mode != "serializable on" {
				w.t.Errorf("%s: got %q, %v", first, mode, err)
			}
		}
	})
}

func TestCommitSaysWhetherTheTransactionHadFailed(t *testing.T) {
	t.Parallel()
	forClients(t, allClients, func(w wrapped) {
		ctx := w.hold(t.Context(), "r", 1)
		for _, recovers := range []bool{false, true} {
			err := fencedpg.CommitOutcome(w.inTx(ctx, func(tx handle) error {
				check(w.t, tx.exec(ctx, payOne+"; SAVEPOINT s"))
				_ = tx.scan(ctx, "SELECT 1 / (id - 7) FROM account", new(int64))
				if recovers {
					return tx.exec(ctx, "ROLLBACK TO s")
				}
				return nil
			}))
			if (err == nil) != recovers || errors.Is(err, fencedstore.ErrUnknownOutcome) {
				w.t.Errorf("recovers %v: got %v", recovers, err)
			}
		}
		w.wantBalance(99)
	})
}

func TestPausedTransactionOfAWrapperEndsAfterIdleTimeout(t *testing.T) {
	t.Parallel()
	forClients(t, allClients, func(w wrapped) {
		const idle = 200 * time.Millisecond
		hasty := pgxHandle(newStore(w.t, openPool(w.t, w.url), &fencedpg.Options{IdleTimeout: idle}).RepoWith(nil))
		if w.db != nil {
			db, err := fencedpg.OpenSQL(w.client, w.url, &fencedpg.ConnectorOptions{IdleTimeout: idle})
			check(w.t, err)
			defer func() { _ = db.Close() }()
			hasty = sqlHandle(db)
		}
		ctx := w.hold(w.hold(t.Context(), "outer", 1), "r", 1)
		err := hasty.inTx(ctx, func(tx handle) error {
			defer w.hold(t.Context(), "r", 2) // returns when the server has ended the transaction
			return tx.exec(ctx, payOne)
		})
		if err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) {
			w.t.Errorf("got %v, want a certain failure", err)
		}
		w.wantBalance(100)
	})
}

func TestWrappersWorkWithOtherServerSettingsAndBehindAPooler(t *testing.T) {
	t.Parallel()
	forClients(t, allClients, func(direct wrapped) {
		check(direct.t, direct.exec(t.Context(), `DO $$ BEGIN
			EXECUTE format('ALTER DATABASE %1$I SET default_transaction_isolation = serializable; ALTER DATABASE %1$I SET bytea_output = escape', current_database());
		END $$`))
		url := testenv.NewPgBouncer(direct.t, direct.url, "ignore_startup_parameters = extra_float_digits").URL(direct.t, direct.url)
		if direct.client == "Repo" || direct.client == "pgx" {
			url += "&default_query_exec_mode=exec"
		}
		w := wrap(direct.t, direct.client, url, false)
		ctx := w.hold(w.hold(t.Context(), "r", 1), "inner", 1)
		w.want("held", w.exec(ctx, payOne), nil)
		w.hold(t.Context(), "r", 2)
		w.want("stale", w.exec(ctx, payOne), fencedstore.ErrStale)
		w.wantBalance(99)
	})
}

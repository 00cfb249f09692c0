package wrappertest

import (
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

var evictSoon = fencedpg.Options{EvictAfter: 50 * time.Millisecond, Logger: slog.New(slog.DiscardHandler)}

func claimDoesNotEvictTheTransactionOfAReleasedLock(w Client) {
	for _, name := range []string{"begun without a lock", "begun under an outer lock"} {
		w.subtest(name, func(w Client) {
			w = w.with("", evictSoon)
			w.resetBalance()
			ctx := w.deadline()
			if name == "begun under an outer lock" {
				ctx, _ = w.lock(ctx, "outer", 1)
			}
			tx := w.mustBegin(ctx, sql.TxOptions{})
			for _, account := range []string{name + "/1", name + "/2"} {
				held, l := w.lock(ctx, account, 1)
				check(w.T, tx.Exec(held, PayOne))
				l.released.Store(true)
			}
			_, _, err := acquire(ctx, name+"/1", 2, w.Store)
			w.Want("the third claim", err, fencedstore.ErrInvalidArgument)
			w.Want("commit", tx.commit(), nil)
			w.WantBalance(98)
			w.lock(ctx, name+"/1", 3)
		})
	}
}

func claimWaitsForTheTransactionOfAReleasedLock(w Client) {
	w = w.with("", fencedpg.Options{EvictAfter: within})
	ctx := w.T.Context()
	tx := w.mustBegin(ctx, sql.TxOptions{})
	held, l := w.lock(ctx, w.T.Name(), 1)
	check(w.T, tx.Exec(held, PayOne))
	l.released.Store(true)
	wait := w.startBlocked(func() error { _, _, err := acquire(ctx, w.T.Name(), 2, w.Store); return err })
	w.Want("commit", tx.commit(), nil)
	w.Want("claim", wait(), nil)
	w.WantBalance(99)
}

func transactionOfALostLockIsEvicted(w Client) {
	w = w.with("", evictSoon)
	ctx := w.deadline()
	tx := w.mustBegin(ctx, sql.TxOptions{})
	other, l := w.lock(ctx, w.T.Name(), 1)
	check(w.T, tx.Exec(other, PayOne))
	l.released.Store(true)
	held, l := w.lock(ctx, "r", 1)
	check(w.T, tx.Exec(held, PayOne))
	l.lost.Store(true)
	w.lock(ctx, "r", 2)
	if tx.commit() == nil {
		w.T.Error("the evicted transaction was committed")
	}
	w.WantBalance(100)
}

func lockTakenAfterTheSnapshotIsAnInvalidArgument(w Client) {
	for _, level := range []sql.IsolationLevel{sql.LevelRepeatableRead, sql.LevelSerializable} {
		for _, known := range []bool{false, true} {
			for _, nested := range []bool{false, true} {
				name := fmt.Sprintf("%v, known %v, nested %v", level, known, nested)
				w.subtest(name, func(w Client) { w.wantLockAfterSnapshotRefused(name, level, known, nested) })
			}
		}
	}
	w.WantBalance(100)

	tx := w.mustBegin(w.deadline(), repeatableRead)
	held, _ := w.lock(w.deadline(), "early", 1)
	w.Want("before the snapshot", errors.Join(tx.Exec(held, PayOne), tx.commit()), nil)
	w.WantBalance(99)
}

func (w Client) wantLockAfterSnapshotRefused(resource string, level sql.IsolationLevel, known, nested bool) {
	ctx := w.deadline()
	if known {
		_, l := w.lock(ctx, resource, 1)
		l.released.Store(true)
	}
	if nested {
		ctx, _ = w.lock(ctx, "around "+resource, 1)
	}
	tx := w.mustBegin(ctx, sql.TxOptions{Isolation: level})
	check(w.T, tx.Scan(ctx, ReadBalance, new(int64)))
	held, _ := w.lock(ctx, resource, 2)
	err := tx.Exec(held, PayOne)
	if !errors.Is(err, fencedstore.ErrInvalidArgument) || errors.Is(err, fencedstore.ErrNotClaimed) || sqlState(err) == "40001" {
		w.T.Errorf("got %v, want an ErrInvalidArgument that is neither ErrNotClaimed nor 40001", err)
	}
	_ = tx.commit()
}

func lateFenceOfAReadOnlySnapshotIsAnInvalidArgument(w Client) {
	held, _ := w.lock(w.deadline(), "r", 1)
	for _, level := range []sql.IsolationLevel{sql.LevelReadUncommitted, sql.LevelRepeatableRead, sql.LevelSerializable} {
		opts := sql.TxOptions{Isolation: level, ReadOnly: true}
		readTwice := func(tx Handle) error {
			check(w.T, tx.Scan(w.deadline(), ReadBalance, new(int64)))
			return tx.Scan(held, ReadBalance, new(int64))
		}
		w.Want(level.String(), w.inTxOptions(w.deadline(), opts, readTwice), fencedstore.ErrInvalidArgument)
		w.Want("the remedy", w.inTxOptions(held, opts, readTwice), nil)
	}
}

package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
)

// ErrInProgress says that a transaction which is at work on the same key had not
// ended when the time was up. Nothing was done.
var ErrInProgress = errors.New("postgres: another transaction is at work on this key")

const onceSQL = "select fencedstore.once($1::text, $2::int8, $3::int8)"

// RunOnce runs fn in a transaction, and records in the same transaction that key
// is done: of all callers, in all processes, exactly one commits fn's work for a
// key, and no lock is needed. ran is true for that one, when the server has
// acknowledged the commit, and false for all others, whose fn was not called. Use
// it where the key is known beforehand: a night to bill, a message's ID.
//
// While one caller is at work the others wait for it, at most until ctx ends or as long as
// the session's lock_timeout or three quarters of its statement_timeout allow
// (ErrInProgress). If it fails or vanishes, its work is rolled back, and another caller
// takes over. The server ends the transaction of a paused caller after
// [DefaultIdleTimeout], or what ctx has left if that is less, as in [Store.InTx].
//
// fn may end the transaction only as [Store.InTx] says, and must send all its work
// through tx: what it does elsewhere may happen more than once. An error of fn is returned
// as it is. An ErrUnknownOutcome means that the answer to COMMIT did not arrive: call
// again with the same key, and ran is false if fn's work was committed after all. Every
// other error but a *[CallbackError] means that nothing was done. A bad argument is an
// [fencedstore.ErrInvalidArgument]; a key has from 1 to 512 bytes. [ErrSchema] means that
// the database lacks the function fencedstore.once, [ErrRights] that the role may not use
// it.
//
// It takes two round trips besides those of fn. A key stays until the schema's
// function forget_once deletes it, and is rolled back only with its transaction.
func RunOnce(ctx context.Context, db DB, key string, fn func(tx pgx.Tx) error) (ran bool, err error) {
	if err := checkOnce(db, key, fn); err != nil {
		return false, err
	}
	c := call{ctx, fmt.Sprintf("once %q", key)}
	ss, err := openSession(ctx, db)
	if err != nil {
		return false, c.failed(err)
	}
	defer ss.release()
	tx, first, err := ss.beginOnce(ctx, key)
	if err != nil {
		return false, c.asked(err)
	}
	t := &transaction{session: ss, tx: tx, settle: func(_ context.Context, sent bool, err error) error { return c.settled(sent, err) }}
	if !first { // the question has written, so that the commit waits for a standby, too
		fn = noWork
	}
	err = t.run(ctx, fn)
	return first && t.committed(), err
}

func noWork(pgx.Tx) error { return nil }

// Once is [RunOnce] inside a transaction of the caller's, which may also be one of
// [Store.InTx]: first says whether this transaction, if it commits, is the only one for
// key. The caller commits, and handles an unknown outcome. Call Once before the work.
// After an error the transaction can only be rolled back. As with [Guard], what is left
// of ctx becomes the transaction's idle_in_transaction_session_timeout, unless that is
// shorter: give it the context of the work, not one for the wait alone.
//
// Rolling back a nested transaction, which is a savepoint, also rolls back a key recorded
// in it: do the work of the key in the same one.
func Once(ctx context.Context, tx pgx.Tx, key string) (first bool, err error) {
	if err := checkKey(key); err != nil {
		return false, err
	}
	c := call{ctx, fmt.Sprintf("once %q", key)}
	if missing(tx) {
		return false, c.failed(errNilTx)
	}
	if err := live(ctx); err != nil {
		return false, c.failed(err)
	}
	if err := tx.QueryRow(ctx, onceSQL, onceArgs(ctx, key, callerIdle(ctx))...).Scan(&first); err != nil {
		return false, c.asked(err)
	}
	return first, nil
}

func onceArgs(ctx context.Context, key string, idle time.Duration) []any {
	wait := remainder(ctx, 0)
	wait -= wait / 8 // so that the server's answer arrives before ctx ends
	return []any{encodeResource(key), milliseconds(wait), milliseconds(remainder(ctx, idle))}
}

// beginOnce sends BEGIN and the question together.
func (ss *session) beginOnce(ctx context.Context, key string) (tx pgx.Tx, first bool, err error) {
	err = ss.retried(ctx, func() error {
		b := &pgx.Batch{}
		b.BeginTx(pgx.TxOptions{})
		b.Queue(onceSQL, onceArgs(ctx, key, DefaultIdleTimeout)...).QueryRow(func(row pgx.Row) error { return row.Scan(&first) })
		b.Queue(markTxSQL)
		tx, err = ss.begin(ctx, b)
		return err
	})
	return tx, first, err
}

func checkOnce(db DB, key string, fn func(tx pgx.Tx) error) error {
	switch {
	case missing(db):
		return invalid("db", "is nil")
	case fn == nil:
		return invalid("fn", "is nil")
	}
	return checkKey(key)
}

func checkKey(key string) error {
	switch {
	case key == "":
		return invalid("key", "is empty")
	case len(key) > fencedstore.MaxResource:
		return invalid("key", fmt.Sprintf("has %d bytes, at most %d are allowed", len(key), fencedstore.MaxResource))
	}
	return nil
}

// asked is err of the question.
func (c call) asked(err error) error {
	// The server may also end the wait, in which another caller takes over, for its length.
	if hasCode(err, codeLockTimeout) || hasCode(err, codeCancelled) && c.ctx.Err() == nil {
		err = fmt.Errorf("%w: %w", ErrInProgress, err)
	}
	return c.failed(unready(err))
}

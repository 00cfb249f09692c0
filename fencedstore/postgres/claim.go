package postgres

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
)

// Claim implements [fencedstore.Claimer]: it makes f the newest fence of its
// resource in a committed transaction of its own. When it returns nil, every
// transaction guarded by an older fence has ended, committed or not, and none
// can begin. Claim before the first read.
//
// It waits for such transactions at most Options.LockTimeout and then fails with a
// *[BusyError]. Other errors are a *[fencedstore.StaleError], a
// *[fencedstore.FenceReusedError], an ErrInvalidFence, an [ErrSchema], an [ErrRights], or
// an ErrUnknownOutcome when the answer did not arrive. Repeating a claim is safe, and
// waits for no transaction. A claim takes one round trip, or three where
// default_transaction_isolation is not read committed.
//
// The claim is durable as the server understands synchronous_commit = on, even
// where the session has it off. A holder that claims while it still has a
// transaction of its own open under an older fence waits for itself.
func (s *Store) Claim(ctx context.Context, f fencedstore.Fence) error {
	if err := begun(ctx, "claim", f); err != nil {
		return err
	}
	ss, err := s.session(ctx)
	if err != nil {
		return failed(ctx, "claim", f, err)
	}
	defer ss.release()
	err = s.claim(ctx, ss, f)
	if hasCode(err, codeLockTimeout) {
		busy := &BusyError{Fence: f, Err: err}
		busy.PIDs, busy.Prepared = ss.holders(ctx, f)
		return busy
	}
	if err == nil {
		err = replicated(ss.conn)
	}
	return outcome(ctx, "claim", f, refused(f, unready(err)), ss.sent())
}

// claim is one statement where the session's default isolation level allows it.
func (s *Store) claim(ctx context.Context, ss *session, f fencedstore.Fence) error {
	if !s.explicit.Load() {
		err := s.claimIn(ctx, ss, f)
		if !hasCode(err, codeIsolation) {
			return err
		}
		s.explicit.Store(true)
	}
	return s.claimReadCommitted(ctx, ss, f)
}

func (s *Store) claimIn(ctx context.Context, db sender, f fencedstore.Fence) error {
	b := &pgx.Batch{}
	b.Queue(claimSQL, claimArgs(ctx, f, s.opts.LockTimeout)...)
	return db.SendBatch(ctx, b).Close()
}

// claimArgs are the parameters of claimSQL.
func claimArgs(ctx context.Context, f fencedstore.Fence, lockTimeout time.Duration) []any {
	wait := remainder(ctx, lockTimeout)
	if wait < lockTimeout {
		wait -= wait / 8 // so that the server's answer arrives before ctx ends
	}
	return guardArgs(f, wait)
}

func (s *Store) claimReadCommitted(ctx context.Context, ss *session, f fencedstore.Fence) error {
	tx, err := ss.beginOwn(ctx)
	if err != nil {
		return err
	}
	defer rollback(ctx, tx)
	if err := s.claimIn(ctx, tx, f); err != nil {
		return err
	}
	return tx.Commit(ctx)
}

// sender is a connection or a transaction.
type sender interface {
	SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults
}

// holders returns what kept the claim of f waiting. That is only informative, so errors
// are ignored.
func (ss *session) holders(ctx context.Context, f fencedstore.Fence) (pids []int32, prepared []string) {
	b := &pgx.Batch{}
	b.Queue(holdersSQL, encodeResource(f.Resource)).QueryRow(func(row pgx.Row) error { return row.Scan(&pids, &prepared) })
	_ = ss.SendBatch(ctx, b).Close()
	return pids, prepared
}

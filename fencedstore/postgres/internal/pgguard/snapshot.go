package pgguard

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
)

// Above READ COMMITTED, a guard cannot see a first claim that is newer than the transaction's
// snapshot. It would skip an optional fence as "not claimed here". This file asks a second
// connection about such fences, and explains the guard's refusal.

// LookUpFunc reports for each fence whether it, or a newer fence, is claimed in the transaction's
// database. It must not use the transaction.
type LookUpFunc func(ctx context.Context, fences []fencedstore.Fence) (claimed []bool, err error)

// lookupTimeout limits how long an open transaction waits for a LookUpFunc.
const lookupTimeout = 5 * time.Second

// lookup is what a second connection has said about the fences whose claims the snapshot may hide.
type lookup struct {
	// applies is false for a fence that was not claimed here. If the lookup has failed, all fences
	// apply.
	applies map[fencedstore.Fence]bool
	err     error
}

// lookUpRecent looks up the claims that the snapshot may hide. Even a transaction without a
// statement can have a snapshot, because Prepare takes one.
//
// The returned error is that of the transaction. A failure of the second connection is in the lookup.
func (g *Guarder) lookUpRecent(ctx context.Context, recent []txguard.Lock) (lookup, error) {
	var fences []fencedstore.Fence
	for _, lock := range recent {
		if lock.MayBeHere() {
			fences = append(fences, lock.Fence)
		}
	}
	if len(fences) == 0 {
		return lookup{}, nil
	}
	if err := g.readIsolation(ctx); err != nil || !keepsSnapshot(g.isolation) {
		return lookup{}, err
	}
	ctx, cancel := context.WithTimeout(fencedstore.WithoutFences(ctx), lookupTimeout)
	defer cancel()
	claimed, err := g.lookUpWithRetry(ctx, fences)
	l := lookup{applies: make(map[fencedstore.Fence]bool, len(fences)), err: err}
	for i, f := range fences {
		l.applies[f] = err != nil || claimed[i]
	}
	return l, nil
}

// maxLookups allows for a pool whose idle connections have all died.
const maxLookups = 32

func (g *Guarder) lookUpWithRetry(ctx context.Context, fences []fencedstore.Fence) ([]bool, error) {
	for attempt := 1; ; attempt++ {
		claimed, err := g.LookUp(ctx, fences)
		lostConnection := err != nil && (!pgerr.NotCommitted(err, true) || pgconn.SafeToRetry(err))
		if !lostConnection || ctx.Err() != nil || attempt == maxLookups {
			return claimed, err
		}
	}
}

// settle returns fs with each fence of the lookup either required or left out.
func (l lookup) settle(fs txguard.Fences) txguard.Fences {
	if len(l.applies) == 0 {
		return fs
	}
	var required, optional []fencedstore.Fence
	for i, f := range fs.All {
		switch applies, lookedUp := l.applies[f]; {
		case applies || i < fs.Required():
			required = append(required, f)
		case !lookedUp:
			optional = append(optional, f)
		}
	}
	return txguard.Fences{All: slices.Concat(required, optional), Optional: len(optional), Lease: fs.Lease}
}

// explainSnapshot replaces a guard's error if the cause is a snapshot that is older than a claim.
func (g *Guarder) explainSnapshot(err error, fs txguard.Fences, at txguard.Position, l lookup) error {
	if err == nil || !keepsSnapshot(g.isolation) {
		return err
	}
	f := refusedFence(fs, err)
	notClaimed := pgerr.HasCode(err, pgerr.CodeNotClaimed)
	// The floor makes a fence without a mark stale, even if the fence belongs to another database.
	mayLackMark := notClaimed || pgerr.HasCode(err, pgerr.CodeStale)
	if l.err != nil && l.applies[f] && mayLackMark {
		return g.snapshotError(fmt.Sprintf("may be older than the claim of %v, which a second connection could not look up (%v)", f, l.err))
	}
	if notClaimed && (at != txguard.AtStart || l.applies[f]) {
		return g.snapshotError(fmt.Sprintf("is older than the claim of %v, so it cannot see what the last holder wrote", f))
	}
	// A serialization failure means that somebody claimed a resource after our snapshot. While the
	// caller's lease is valid, nobody else holds the lock, so the claim must be the caller's own.
	if pgerr.HasCode(err, pgerr.CodeSerialization) && fs.Lease != nil && fs.Lease.Remaining() > 0 {
		return g.snapshotError("is older than the claim of one of its locks, so it cannot see what the last holder wrote")
	}
	return err
}

func (g *Guarder) snapshotError(problem string) error {
	return pgerr.Package.Invalid("transaction", fmt.Sprintf("is %s, and its snapshot %s: take the lock before beginning the transaction", g.isolation, problem))
}

func (g *Guarder) readIsolation(ctx context.Context) (err error) {
	if g.isolation == "" {
		g.isolation, err = g.Client.QueryText(ctx, showIsolation)
	}
	return err
}

func keepsSnapshot(isolation string) bool {
	return isolation == "repeatable read" || isolation == "serializable"
}

package wrappertest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

func withLease(ctx context.Context, f fencedstore.Fence, left time.Duration) context.Context {
	return fencedstore.NewLeaseContext(ctx, f, func() time.Duration { return left })
}

func successorEvictsAPausedHolder(w Client) {
	older, err := fencedstore.FromContext(w.Hold(w.T.Context(), "r", 1))
	check(w.T, err)
	newer := fencedstore.Fence{Resource: "r", ID: 2, Holder: "successor"}
	lost, held := withLease(w.T.Context(), older, 0), withLease(w.T.Context(), newer, time.Minute)
	err = w.InTx(lost, func(tx Handle) error {
		check(w.T, errors.Join(tx.Exec(lost, PayOne), w.Store.Claim(held, newer), w.Exec(held, PayOne)))
		return nil
	})
	if err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) {
		w.T.Errorf("the evicted holder got %v, want a certain failure", err)
	}
	w.WantBalance(99)
}

func claimsShareASpareConnectionAndACommit(w Client) {
	db, err := fencedpg.OpenSQL(w.Driver.Name, w.URL, nil)
	check(w.T, err)
	defer func() { _ = db.Close() }()
	db.SetMaxOpenConns(1)
	ctx, cancel := context.WithTimeout(w.T.Context(), time.Minute)
	defer cancel()
	check(w.T, errorOf(db.BeginTx(ctx, nil)))
	store, err := fencedpg.NewSQL(db, nil)
	check(w.T, err)
	var wg sync.WaitGroup
	for i := range 30 {
		wg.Go(func() {
			w.Want("claim", store.Claim(ctx, fencedstore.Fence{Resource: fmt.Sprint(i), ID: 1, Holder: "h"}), nil)
		})
	}
	wg.Wait()
	var commits int
	check(w.T, w.Scan(ctx, "SELECT count(DISTINCT xmin::text) FROM fencedstore.fence", &commits))
	if commits > 10 {
		w.T.Errorf("30 claims took %d commits", commits)
	}

	// The result arrives before the commit, which may still fail.
	check(w.T, w.Exec(ctx, `CREATE TABLE allowed (id bigint PRIMARY KEY);
			ALTER TABLE fencedstore.fence ADD FOREIGN KEY (fence_id) REFERENCES allowed INITIALLY DEFERRED NOT VALID`))
	if store.Claim(ctx, fencedstore.Fence{Resource: "r", ID: 2, Holder: "h"}) == nil {
		w.T.Error("a claim whose commit failed returned nil")
	}
}

func readOnlySessionsAreReplaced(w Client) {
	const size = 5
	w.DB.SetMaxIdleConns(size)
	demote := func() {
		for range size {
			conn, err := w.DB.Conn(w.T.Context())
			check(w.T, err)
			defer func() { _ = conn.Close() }()
			check(w.T, errorOf(conn.ExecContext(w.T.Context(), "SET default_transaction_read_only = on")))
		}
	}
	demote()
	held := w.Hold(w.T.Context(), "r", 1)
	demote()
	w.Want("a statement", w.Exec(held, PayOne), nil)
	w.WantBalance(99)

	check(w.T, w.Exec(held, "DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET default_transaction_read_only = on', current_database()); END $$"))
	demote()
	w.Want("no writable session", w.Store.Claim(w.T.Context(), fencedstore.Fence{Resource: "r", ID: 2, Holder: "h"}), fencedpg.ErrReadOnly)
}

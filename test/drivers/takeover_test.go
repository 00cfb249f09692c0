package drivers_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

func withLease(ctx context.Context, f fencedstore.Fence, left time.Duration) context.Context {
	return fencedstore.NewLeaseContext(ctx, f, func() time.Duration { return left })
}

func TestSuccessorEvictsAPausedHolder(t *testing.T) {
	t.Parallel()
	forClients(t, allClients, func(w wrapped) {
		older, err := fencedstore.FromContext(w.hold(t.Context(), "r", 1))
		check(w.t, err)
		newer := fencedstore.Fence{Resource: "r", ID: 2, Holder: "successor"}
		lost, held := withLease(t.Context(), older, 0), withLease(t.Context(), newer, time.Minute)
		err = w.inTx(lost, func(tx handle) error {
			check(w.t, errors.Join(tx.exec(lost, payOne), w.store.Claim(held, newer), w.exec(held, payOne)))
			return nil
		})
		if err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) {
			w.t.Errorf("the evicted holder got %v, want a certain failure", err)
		}
		w.wantBalance(99)
	})
}

func TestClaimsShareASpareConnectionAndACommit(t *testing.T) {
	t.Parallel()
	forClients(t, sqlDrivers, func(w wrapped) {
		db, err := fencedpg.OpenSQL(w.client, w.url, nil)
		check(w.t, err)
		defer func() { _ = db.Close() }()
		db.SetMaxOpenConns(1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		check(w.t, errorOf(db.BeginTx(ctx, nil)))
		store, err := fencedpg.NewSQL(db, nil)
		check(w.t, err)
		var wg sync.WaitGroup
		for i := range 30 {
			wg.Go(func() {
				w.want("claim", store.Claim(ctx, fencedstore.Fence{Resource: fmt.Sprint(i), ID: 1, Holder: "h"}), nil)
			})
		}
		wg.Wait()
		var commits int
		if check(w.t, w.scan(ctx, "SELECT count(DISTINCT xmin::text) FROM fencedstore.fence", &commits)); commits > 10 {
			w.t.Errorf("30 claims took %d commits", commits)
		}

		// The result arrives before the commit, which may still fail.
		check(w.t, w.exec(ctx, `CREATE TABLE allowed (id bigint PRIMARY KEY);
			ALTER TABLE fencedstore.fence ADD FOREIGN KEY (fence_id) REFERENCES allowed INITIALLY DEFERRED NOT VALID`))
		if store.Claim(ctx, fencedstore.Fence{Resource: "r", ID: 2, Holder: "h"}) == nil {
			w.t.Error("a claim whose commit failed returned nil")
		}
	})
}

func TestReadOnlySessionsAreReplaced(t *testing.T) {
	t.Parallel()
	forClients(t, sqlDrivers, func(w wrapped) {
		const size = 5
		w.db.SetMaxIdleConns(size)
		demote := func() {
			for range size {
				conn, err := w.db.Conn(t.Context())
				check(w.t, err)
				defer func() { _ = conn.Close() }()
				check(w.t, errorOf(conn.ExecContext(t.Context(), "SET default_transaction_read_only = on")))
			}
		}
		demote()
		held := w.hold(t.Context(), "r", 1)
		demote()
		w.want("a statement", w.exec(held, payOne), nil)
		w.wantBalance(99)

		check(w.t, w.exec(held, "DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET default_transaction_read_only = on', current_database()); END $$"))
		demote()
		w.want("no writable session", w.store.Claim(t.Context(), fencedstore.Fence{Resource: "r", ID: 2, Holder: "h"}), fencedpg.ErrReadOnly)
	})
}

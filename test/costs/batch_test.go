package costs_test

import (
	"context"
	"database/sql/driver"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

const billAccount = "UPDATE account SET balance = balance + 1"

// batch is one transaction over many items. Each item has its own savepoint and lock. Every second
// item is rolled back.
type batch struct {
	client *client
	items  int
	// usesRawConn makes the batch access the driver's connection first. After that, fenced cannot
	// be sure that it sees every rollback.
	usesRawConn bool
}

func (b batch) lockItem(t *testing.T, item int, run job) {
	t.Helper()
	name := fmt.Sprintf("batch/%04d", item)
	err := b.client.locker.Do(t.Context(), name, nil, func(ctx context.Context, _ fencedstore.Fence) error { return run(ctx) })
	must(t, err)
}

// onPgx runs the batch on a pgx pool. Each item gets a nested transaction. If endsUnderLock is
// true, that transaction ends before the item's lock is released, and otherwise after.
func (b batch) onPgx(t *testing.T, endsUnderLock bool) {
	t.Helper()
	repo := b.client.pgxStore.RepoWith(&postgres.RepoOptions{AllowUnfenced: true})
	must(t, pgx.BeginFunc(t.Context(), repo, func(tx pgx.Tx) error {
		if b.usesRawConn {
			_ = tx.Conn().Config()
		}
		for item := range b.items {
			nested, err := tx.Begin(t.Context())
			must(t, err)
			end := nested.Commit
			if item%2 == 1 {
				end = nested.Rollback
			}
			b.lockItem(t, item, func(ctx context.Context) error {
				_, err := nested.Exec(ctx, billAccount)
				if err == nil && endsUnderLock {
					return end(ctx)
				}
				return err
			})
			if !endsUnderLock {
				must(t, end(t.Context()))
			}
		}
		return nil
	}))
}

func (b batch) onSQL(t *testing.T) {
	t.Helper()
	conn, err := b.client.db.Conn(t.Context())
	must(t, err)
	defer func() { _ = conn.Close() }()
	tx, err := conn.BeginTx(t.Context(), nil)
	must(t, err)
	defer func() { _ = tx.Rollback() }()
	if b.usesRawConn {
		must(t, conn.Raw(func(raw any) error {
			wrapper, _ := raw.(interface{ Unwrap() driver.Conn })
			_ = wrapper.Unwrap()
			return nil
		}))
	}
	exec := func(ctx context.Context, query string) error {
		_, err := tx.ExecContext(ctx, query)
		return err
	}
	for item := range b.items {
		must(t, exec(t.Context(), "SAVEPOINT item"))
		b.lockItem(t, item, func(ctx context.Context) error { return exec(ctx, billAccount) })
		if item%2 == 1 {
			must(t, exec(t.Context(), "ROLLBACK TO item"))
		}
		must(t, exec(t.Context(), "RELEASE SAVEPOINT item"))
	}
	must(t, tx.Commit())
}

// The cost per item must not grow with the size of the batch. Cost is measured in bytes sent,
// because one round trip can carry any number of fence checks.
func TestBatchGrowsNoFasterThanItsItems(t *testing.T) {
	t.Parallel()
	pg, my := newPostgres(t), newMySQL(t)
	for name, c := range map[string]struct {
		client *client
		run    func(batch)
	}{
		"pgx pool":                  {pg.openPool(t, pg.address), func(b batch) { b.onPgx(t, false) }},
		"pgx pool, ends under lock": {pg.openPool(t, pg.address), func(b batch) { b.onPgx(t, true) }},
		"lib/pq":                    {pg.openSQL(t, pg.pq(t, pg.address)), func(b batch) { b.onSQL(t) }},
		"MySQL":                     {my.openMySQL(t, my.mysql(t)), func(b batch) { b.onSQL(t) }},
	} {
		for _, usesRawConn := range []bool{false, true} {
			bytesPerItem := func(items int) int64 {
				sent := &c.client.site.dialer.sent
				before := sent.Load()
				c.run(batch{client: c.client, items: items, usesRawConn: usesRawConn})
				return (sent.Load() - before) / int64(items)
			}
			small := bytesPerItem(20)
			large := bytesPerItem(160)
			if large > small*5/4 {
				t.Errorf("%s, raw connection %t: got %d bytes for each of 160 items, and %d for each of 20; want no growth", name, usesRawConn, large, small)
			}
		}
	}
}

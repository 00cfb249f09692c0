package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"

	"github.com/fenced-go/fenced/bench/internal/database"
	"github.com/fenced-go/fenced/fencedstore"
)

// accounts is the number of locked resources. It is small, so that another worker is always waiting
// for a paused holder's lock.
const accounts = 2

// schema creates the workload's tables:
//   - counter has the values that the workers increment. Only writeByHand uses its fence column.
//   - invoice has no unique constraint, so that duplicate numbers can be counted.
//   - event logs every read and write, so that lost updates can be counted.
const schema = `
DROP TABLE IF EXISTS counter, event, invoice;
CREATE TABLE counter (account int PRIMARY KEY, value bigint NOT NULL DEFAULT 0, fence bigint NOT NULL DEFAULT 0);
CREATE TABLE invoice (account int NOT NULL, number bigint NOT NULL);
CREATE TABLE event (seq bigserial PRIMARY KEY, account int NOT NULL, tenure bigint NOT NULL, write boolean NOT NULL);
CREATE INDEX ON event (tenure);
INSERT INTO counter (account) SELECT generate_series(1, %d);`

// readSQL reads a counter and logs the read. FOR UPDATE makes the log show reads and writes in
// their true order. The row lock ends with the statement, so it does not protect the later write.
const readSQL = `
WITH c AS (SELECT value FROM counter WHERE account = $1 FOR UPDATE),
     e AS (INSERT INTO event (account, tenure, write) SELECT $1, $2, false FROM c)
SELECT value FROM c`

// errRefused means that the database rejected a write because of its fence.
var errRefused = errors.New("refused")

type entry struct {
	account int
	tenure  int64 // identifies the lock acquisition
	value   int64 // the counter's new value, also used as the invoice number
}

func (w *world) read(ctx context.Context, account int, tenure int64) (value int64, err error) {
	err = w.pool.QueryRow(ctx, readSQL, account, tenure).Scan(&value)
	return value, err
}

func record(ctx context.Context, tx pgx.Tx, e entry) error {
	var b pgx.Batch
	b.Queue("UPDATE counter SET value = $2 WHERE account = $1", e.account, e.value)
	b.Queue("INSERT INTO event (account, tenure, write) VALUES ($1, $2, true)", e.account, e.tenure)
	b.Queue("INSERT INTO invoice (account, number) VALUES ($1, $2)", e.account, e.value)
	return tx.SendBatch(ctx, &b).Close()
}

func writePlain(ctx context.Context, w *world, _ *tenure, e entry) error {
	return pgx.BeginFunc(ctx, w.pool, func(tx pgx.Tx) error { return record(ctx, tx, e) })
}

// writeByHand implements textbook fencing: it rejects a write whose fence is lower than that of an
// earlier write.
func writeByHand(ctx context.Context, w *world, t *tenure, e entry) error {
	return pgx.BeginFunc(ctx, w.pool, func(tx pgx.Tx) error {
		tag, err := tx.Exec(ctx, "UPDATE counter SET fence = $2 WHERE account = $1 AND fence <= $2", e.account, t.fence.ID)
		if err != nil {
			return err
		}
		if tag.RowsAffected() == 0 {
			return errRefused
		}
		return record(ctx, tx, e)
	})
}

func writeGuarded(ctx context.Context, w *world, t *tenure, e entry) error {
	err := w.store.InTx(ctx, t.fence, func(tx pgx.Tx) error { return record(ctx, tx, e) })
	for _, refusal := range []error{fencedstore.ErrStale, fencedstore.ErrFenceReused, fencedstore.ErrNotClaimed} {
		if errors.Is(err, refusal) {
			return fmt.Errorf("%w: %w", errRefused, err)
		}
	}
	return err
}

func prepare(ctx context.Context, url string) error {
	return database.Prepare(ctx, url, fmt.Sprintf(schema, accounts))
}

type verdict struct{ Committed, Lost, Stale, Duplicates int }

// verdictSQL counts the committed, lost, stale and duplicate writes. Each worker reads a counter
// and then writes it. The write is stale if another worker read that counter in between.
const verdictSQL = `
SELECT (SELECT count(*) FROM event WHERE write),
       (SELECT count(*) FROM event WHERE write) - (SELECT sum(value) FROM counter),
       (SELECT count(*) FROM event w JOIN event own ON own.tenure = w.tenure AND NOT own.write
         WHERE w.write AND EXISTS (SELECT FROM event r WHERE NOT r.write AND r.account = w.account
                                      AND r.seq > own.seq AND r.seq < w.seq)),
       (SELECT count(*) - count(DISTINCT (account, number)) FROM invoice)`

func judge(ctx context.Context, url string) (v verdict, err error) {
	db, err := sql.Open("pgx", url)
	if err != nil {
		return v, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	err = db.QueryRowContext(ctx, verdictSQL).Scan(&v.Committed, &v.Lost, &v.Stale, &v.Duplicates)
	return v, err
}

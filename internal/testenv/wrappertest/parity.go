package wrappertest

import (
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/parity"
)

// parityTypes are in the template, so that their OIDs are the same in both databases.
const parityTypes = `
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE DOMAIN positive AS numeric(6, 2) CHECK (VALUE > 0);
CREATE TYPE point2 AS (x int, label text);
CREATE TABLE item (id bigint PRIMARY KEY, qty int CHECK (qty >= 0), note text, mood mood);
CREATE TABLE part (item bigint REFERENCES item DEFERRABLE INITIALLY DEFERRED);
CREATE PROCEDURE restock(n int) LANGUAGE sql AS 'UPDATE item SET qty = qty + n';
CREATE PROCEDURE commits() LANGUAGE plpgsql AS 'BEGIN COMMIT; END';`

var parityDatabases = testenv.Template{Prepare: func(url string) error { return migrateAndRun(url, parityTypes) }}

var parityPostgres = parity.Database{
	Runs:  3,
	Reset: "DELETE FROM part; " + parity.Items,
	Dump: `SELECT concat((SELECT count(*) || ' items ' || left(string_agg(i::text, ' ' ORDER BY id), 120) || ' ' ||
		left(md5(string_agg(i::text, ' ' ORDER BY id)), 8) FROM item i), ', parts ', (SELECT array_agg(item ORDER BY item) FROM part))`,
	Widen:  "ALTER TABLE item ALTER qty TYPE numeric(12, 3)",
	Narrow: "ALTER TABLE item ALTER qty TYPE int",
	Sentinels: []error{
		pgx.ErrNoRows, pgx.ErrTxClosed, pgx.ErrTxCommitRollback, pgconn.ErrConnClosed,
		fencedpg.ErrReadOnly, fencedpg.ErrRights, fencedpg.ErrSchema, fencedpg.ErrSavepoint,
	},
	ErrorDetail: sqlState,
	Differences: differences,
}

// execModes are pgx's, the default first.
var execModes = []string{"cache_statement", "cache_describe", "describe_exec", "exec", "simple_protocol"}

func newComparison(t *testing.T, d Driver, urls [2]string, params string) *parity.Comparison {
	t.Helper()
	const adminParams = "&default_query_exec_mode=simple_protocol"
	bare := &parity.Side{Ctx: t.Context(), Admin: openSQL(t, Pgx, urls[0]+adminParams)}
	fenced := &parity.Side{Admin: openSQL(t, Pgx, urls[1]+adminParams)}
	var claimer fencedstore.Claimer
	if d.isRepo() {
		params += "&pool_max_conns=1"
		barePool, pool := openPool(t, d, urls[0]+params), openPool(t, d, urls[1]+params)
		store, err := fencedpg.New(pool, nil)
		check(t, err)
		bare.Session = &pgxSession{db: barePool, pool: barePool}
		fenced.Session = &pgxSession{db: store.RepoWith(&fencedpg.RepoOptions{AllowUnfenced: true}), pool: pool}
		claimer = store
	} else {
		db, store := openWrapped(t, d, urls[1]+params, false)
		bare.Session = parity.NewSQLSession(openSQL(t, d, urls[0]+params))
		fenced.Session = parity.NewSQLSession(db)
		claimer = store
	}
	ctx, _, err := acquire(t.Context(), "r", time.Now().UnixMicro(), claimer)
	check(t, err)
	fenced.Ctx = ctx
	return &parity.Comparison{Database: parityPostgres, Driver: d.Name, Bare: bare, Fenced: fenced}
}

// ForComparisons calls test with a Comparison of a bare and a wrapped handle of d. If d is based on
// pgx, it calls test in a subtest for each of pgx's query execution modes. brief is true in all
// modes but the default, and asks test to run fewer cases.
func ForComparisons(t *testing.T, d Driver, test func(t *testing.T, c *parity.Comparison, brief bool)) {
	t.Helper()
	urls := [2]string{parityDatabases.Database(t), parityDatabases.Database(t)}
	if d != Pgx && d != Pgx2 && !d.isRepo() {
		test(t, newComparison(t, d, urls, ""), false)
		return
	}
	for i, mode := range execModes {
		t.Run(mode, func(t *testing.T) {
			if i > 0 && mode != "simple_protocol" {
				testenv.SkipUnlessFull(t)
			}
			if i > 0 {
				testenv.SkipIfShort(t)
			}
			test(t, newComparison(t, d, urls, "&default_query_exec_mode="+mode), i > 0)
		})
	}
}

func wrappedHandleDoesWhatTheBareOneDoes(w Client) {
	testenv.SkipIfShort(w.T)
	ForComparisons(w.T, w.Driver, func(t *testing.T, c *parity.Comparison, brief bool) {
		t.Helper()
		c.Run(t, slices.DeleteFunc(OperationsOf(w.Driver), func(op parity.Operation) bool { return brief && op.IsAlone })...)
	})
}

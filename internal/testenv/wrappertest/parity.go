package wrappertest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/internal/testenv"
)

// The rule: for a holder that has not been overtaken, a wrapped handle does what the bare one does.

// parityTypes are in the template, so that their OIDs are the same in both databases.
const parityTypes = `
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE DOMAIN positive AS numeric(6, 2) CHECK (VALUE > 0);
CREATE TYPE point2 AS (x int, label text);
CREATE TABLE item (id bigint PRIMARY KEY, qty int CHECK (qty >= 0), note text, mood mood);
CREATE TABLE part (item bigint REFERENCES item DEFERRABLE INITIALLY DEFERRED);
CREATE PROCEDURE restock(n int) LANGUAGE sql AS 'UPDATE item SET qty = qty + n';
CREATE PROCEDURE commits() LANGUAGE plpgsql AS 'BEGIN COMMIT; END';`

const (
	resetItems = `DELETE FROM part; DELETE FROM item;
		INSERT INTO item VALUES (1, 10, 'one', 'glad'), (2, 20, NULL, NULL), (3, 0, '', 'sad')`
	dumpItems = `SELECT concat((SELECT count(*) || ' items ' || left(string_agg(i::text, ' ' ORDER BY id), 120) || ' ' ||
		left(md5(string_agg(i::text, ' ' ORDER BY id)), 8) FROM item i), ', parts ', (SELECT array_agg(item ORDER BY item) FROM part))`
	widenItems  = "ALTER TABLE item ALTER qty TYPE numeric(12, 3)"
	narrowItems = "ALTER TABLE item ALTER qty TYPE int"
)

var parityDatabases = testenv.Template{Prepare: func(url string) error { return migrateAndRun(url, parityTypes) }}

// execModes are pgx's, the default first.
var execModes = []string{"cache_statement", "cache_describe", "describe_exec", "exec", "simple_protocol"}

// side is one of two equal databases, and the handle under test on it.
type side struct {
	session
	ctx   context.Context
	admin *pgx.Conn
}

// pair is a bare handle and a wrapped one under a healthy lease. Each has one connection.
type pair struct {
	driver        Driver
	sinceAlter    int  // see mismatch
	brief         bool // in a further execution mode, which leaves out the operations that run alone
	bare, wrapped side
}

func newPair(t *testing.T, d Driver, urls [2]string, params string) *pair {
	t.Helper()
	if d == Repo {
		params += "&pool_max_conns=1"
	}
	p := &pair{driver: d}
	p.bare = side{newBareSession(t, d, urls[0]+params), t.Context(), openAdmin(t, urls[0])}
	wrapped, store := newWrappedSession(t, d, urls[1]+params)
	ctx, _, err := acquire(t.Context(), "r", time.Now().UnixMicro(), store)
	check(t, err)
	p.wrapped = side{wrapped, ctx, openAdmin(t, urls[1])}
	return p
}

func openAdmin(t *testing.T, url string) *pgx.Conn {
	t.Helper()
	// A transaction that a handle has left open must fail the test, not hang it.
	admin, err := pgx.Connect(t.Context(), url+"&default_query_exec_mode=simple_protocol&lock_timeout=20s")
	check(t, err)
	t.Cleanup(func() { _ = admin.Close(context.WithoutCancel(t.Context())) })
	return admin
}

// administer runs a statement in both databases, on other connections than those under test.
func (p *pair) administer(t *testing.T, statement string) {
	t.Helper()
	for _, s := range []side{p.bare, p.wrapped} {
		check(t, errorOf(s.admin.Exec(t.Context(), statement)))
	}
}

// end closes the connections under test, and with them all state of their sessions.
func (p *pair) end() {
	p.bare.disconnect()
	p.wrapped.disconnect()
}

// compare runs steps on both handles. It reports the first difference that is not deliberate,
// and returns false if the two sides have diverged. Their connections are then closed.
func (p *pair) compare(t *testing.T, when string, steps []step) bool {
	t.Helper()
	for i, s := range steps {
		if s.pgxOnly && p.driver != Repo {
			continue
		}
		inTx := p.bare.inTx()
		bare, wrapped := p.bare.observe(s), p.wrapped.observe(s)
		b, w, differ := firstDifference(bare, wrapped)
		if !differ {
			continue
		}
		m := mismatch{driver: p.driver, step: s, inTx: inTx, sinceAlter: p.sinceAlter, bare: b, wrapped: w, bareErr: bare.err(), wrappedErr: wrapped.err()}
		known := slices.IndexFunc(differences, func(d difference) bool { return d.explains(m) })
		if known < 0 {
			t.Errorf("%s, step %d: %v%s\n   bare: %v\nwrapped: %v", when, i+1, s, history(steps[:i]), b, w)
		}
		if known < 0 || differences[known].diverges {
			p.end()
			return false
		}
	}
	var bare, wrapped string
	check(t, p.bare.admin.QueryRow(t.Context(), dumpItems).Scan(&bare))
	check(t, p.wrapped.admin.QueryRow(t.Context(), dumpItems).Scan(&wrapped))
	if bare != wrapped {
		t.Errorf("%s, the data%s\n   bare: %s\nwrapped: %s", when, history(steps), bare, wrapped)
	}
	return bare == wrapped
}

// history lists the last steps before a difference.
func history(steps []step) string {
	if len(steps) == 0 {
		return ""
	}
	var texts []string
	for _, s := range steps[max(0, len(steps)-6):] {
		texts = append(texts, fmt.Sprintf("%.60s", s))
	}
	return "\n  after: " + strings.Join(texts, " | ")
}

func (s side) observe(st step) *transcript {
	ctx, cancel := context.WithTimeout(st.context(s.ctx), cmp.Or(st.timeout, within))
	defer cancel()
	out := &transcript{}
	if st.kind == beginStep && !s.inTx() {
		ctx = s.ctx // database/sql ends a transaction with its context
	}
	s.run(ctx, st, out)
	return out
}

// repeat runs an operation three times on one connection, since drivers and wrappers cache
// statements, and then again with another type of a column.
func (p *pair) repeat(t *testing.T, op operation) {
	t.Helper()
	p.administer(t, resetItems)
	alters := slices.ContainsFunc(op.steps, step.returnsQty)
	defer func() {
		if op.alone || op.slow || alters || t.Failed() {
			p.end()
		}
	}()
	if op.slow {
		p.compare(t, "run 1", op.steps)
		return
	}
	for run := range 3 {
		if !p.compare(t, fmt.Sprint("run ", run+1), op.steps) {
			return
		}
	}
	if !alters {
		return
	}
	p.administer(t, widenItems)
	for run := range 3 {
		if p.sinceAlter = run + 1; !p.compare(t, fmt.Sprintf("run %d after ALTER TABLE", run+1), op.steps) {
			break
		}
	}
	p.sinceAlter = 0
	p.end()
	p.administer(t, narrowItems)
}

// forPairs runs test for the driver, and in each execution mode if that is pgx.
func forPairs(w Client, test func(t *testing.T, p *pair)) {
	urls := [2]string{parityDatabases.Database(w.T), parityDatabases.Database(w.T)}
	if w.Driver != Pgx && w.Driver != Repo {
		test(w.T, newPair(w.T, w.Driver, urls, ""))
		return
	}
	for i, mode := range execModes {
		w.T.Run(mode, func(t *testing.T) {
			if i > 0 && mode != "simple_protocol" {
				testenv.SkipUnlessFull(t)
			}
			p := newPair(t, w.Driver, urls, "&default_query_exec_mode="+mode)
			p.brief = i > 0
			test(t, p)
		})
	}
}

func wrappedHandleDoesWhatTheBareOneDoes(w Client) {
	forPairs(w, func(t *testing.T, p *pair) {
		t.Helper()
		for _, op := range operations {
			applies := p.driver == Repo || !slices.ContainsFunc(op.steps, func(s step) bool { return s.pgxOnly })
			if applies && (!p.brief || !op.slow && !op.alone) {
				t.Run(op.name, func(t *testing.T) { p.repeat(t, op) })
			}
		}
	})
}

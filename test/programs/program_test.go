// Package programs_test generates short programs for the SQL wrappers, runs them on real servers,
// and shrinks those that break one of the promises in promises_test.go.
//
// A program has the locks A and B, and T if it calls DoTx. Each step chooses its own context, so a
// fence can join a transaction at any point. Each write inserts a row of its own, so the tables show
// which writes were committed.
//
// To add a statement, add a line to statements_test.go. To add a way to call the driver, add a
// variant here, and a case to a handle's send or begin.
package programs_test

import (
	"database/sql"
	"fmt"
	"slices"
	"strings"
)

// program is one test case. Any list of steps is a program, because a step that does not apply is
// skipped. A transaction that is still open at the end is committed.
type program struct {
	kinds    [2]lockKind // of A and B
	newNames bool        // the locks' resources were never claimed before
	steps    []step
}

// lockKind says how a lock's fence gets to the database.
type lockKind string

const (
	sameHandle  lockKind = ""
	otherHandle lockKind = "other-handle" // the lock's store has a pool of its own
	byHand      lockKind = "by-hand"      // the lock has no store, and the program claims
	noLease     lockKind = "no-lease"     // only the fence is known, as behind an API
	unrelated   lockKind = "unrelated"    // the lock's store is not this database
)

// step is one call of the program, or one event outside it.
type step struct {
	op      op
	variant variant
	// locks names the locks of the call's context: "AB" is B inside A, and "A+B" is a set. A lock is
	// taken just before the first step that names it.
	locks string
	life  life
	fault fault
	opts  sql.TxOptions
	sql   []*statement // several statements go into one text or one batch
}

type op string

const (
	send      op = "send"
	begin     op = "begin" // inside a pgx transaction, this sets a savepoint
	commit    op = "commit"
	rollback  op = "rollback"
	pin       op = "pin" // later steps use one sql.Conn
	closeRows op = "close-rows"
	cancelTx  op = "cancel-tx"
	lock      op = "lock"
	release   op = "release"
	takeover  op = "takeover"
)

// life says when a call's context ends. By default it outlives the program.
type life string

const (
	endless     life = "endless" // cannot end, like context.Background
	endsAfter   life = "ends-after"
	endedBefore life = "ended-before"
)

// variant is a way to do an op. A handle that lacks a variant uses the plain one.
type variant string

const (
	plain variant = "" // Exec without arguments, Query for a read, BeginTx, or a claim that waits

	withArgs      variant = "args"
	asQuery       variant = "query"
	asQueryRow    variant = "query-row"
	leftOpen      variant = "left-open" // Query, whose rows are closed only later
	prepared      variant = "prepared"
	preparedEarly variant = "prepared-early" // Prepare gets no fence
	preparedOnDB  variant = "prepared-on-db"
	onConn        variant = "on-conn" // through the pgx.Conn below the transaction
	asCopy        variant = "copy"
	inBatch       variant = "batch" // also a way to begin

	inTx     variant = "InTx"
	doTx     variant = "DoTx"
	afterSet variant = "after-set" // MySQL's SET TRANSACTION READ ONLY comes first, without a fence

	evicting     variant = "evicting"
	evictingLate variant = "evicting-late" // the holder can see that its lease is over
)

var (
	waysToSend  = []variant{withArgs, asQuery, asQueryRow, leftOpen, prepared, preparedEarly, preparedOnDB, onConn, asCopy, inBatch}
	waysToBegin = []variant{inBatch, inTx, doTx, afterSet}
)

func (s step) has(traits trait) bool {
	return slices.ContainsFunc(s.sql, func(st *statement) bool { return st.is(traits) })
}

func (s step) String() string {
	words := []string{string(s.op), string(s.variant), string(s.life)}
	if s.opts != (sql.TxOptions{}) {
		words = append(words, fmt.Sprintf("%+v", s.opts))
	}
	if s.fault.kind != "" {
		words = append(words, fmt.Sprint(s.fault))
	}
	if s.locks != "" {
		words = append(words, "@"+s.locks)
	}
	for _, st := range s.sql {
		words = append(words, "<"+st.text+">")
	}
	return strings.Join(strings.Fields(strings.Join(words, " ")), " ")
}

func (p program) String() string {
	return fmt.Sprintf("locks %q, new names %t, %q", p.kinds, p.newNames, p.steps)
}

// simpler returns copies of p with one simplification each, the largest first.
func (p program) simpler() (all []program) {
	add := func(edit func(q *program)) {
		q := p
		q.steps = slices.Clone(p.steps)
		edit(&q)
		if q.String() != p.String() {
			all = append(all, q)
		}
	}
	for _, steps := range shorter(p.steps) {
		add(func(q *program) { q.steps = steps })
	}
	add(func(q *program) { q.kinds[0] = sameHandle })
	add(func(q *program) { q.kinds[1] = sameHandle })
	add(func(q *program) { q.newNames = false })
	for i, s := range p.steps {
		add(func(q *program) { q.steps[i].variant = plain })
		add(func(q *program) { q.steps[i].life = "" })
		add(func(q *program) { q.steps[i].fault = fault{} })
		add(func(q *program) { q.steps[i].opts.ReadOnly = false })
		add(func(q *program) { q.steps[i].opts.Isolation = sql.LevelDefault })
		add(func(q *program) { q.steps[i].locks = "" })
		add(func(q *program) { q.steps[i].locks = min(s.locks, "A") })
		for _, statements := range shorter(s.sql) {
			add(func(q *program) { q.steps[i].sql = statements })
		}
	}
	return all
}

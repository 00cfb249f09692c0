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
	kinds    [2]lockKind // the kinds of the locks A and B
	newNames bool        // the locks' resources were never claimed before
	steps    []step
}

// lockKind says which store a lock belongs to, and how its fence is claimed.
type lockKind string

const (
	sameHandle  lockKind = ""
	otherHandle lockKind = "other-handle" // the lock's store has a pool of its own
	byHand      lockKind = "by-hand"      // the lock has no store; Claim is called directly
	noLease     lockKind = "no-lease"     // a bare fence, as from an HTTP request
	unrelated   lockKind = "unrelated"    // the lock's store is not this database
)

// step is one call that the program makes, or an external event such as a takeover.
type step struct {
	op      op
	variant variant
	// locks lists the locks in the call's context. "AB" means that B is nested in A, and "A+B" that
	// both were acquired together. Each lock is acquired on first use.
	locks string
	life  life
	fault fault
	opts  sql.TxOptions
	sql   []*statement // several statements are sent as one string or batch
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

// variant selects which API performs an op. Handles fall back to plain for variants that they lack.
type variant string

const (
	// plain is each op's simplest form, such as Exec without arguments, or BeginTx.
	plain variant = ""

	withArgs      variant = "args"
	asQuery       variant = "query"
	asQueryRow    variant = "query-row"
	leftOpen      variant = "left-open" // Query, whose rows are closed only later
	prepared      variant = "prepared"
	preparedEarly variant = "prepared-early" // Prepare's context has no fence
	preparedOnDB  variant = "prepared-on-db"
	onConn        variant = "on-conn" // bypasses the wrapper through tx.Conn()
	asCopy        variant = "copy"
	inBatch       variant = "batch" // SendBatch, for statements or for BEGIN

	inTx variant = "InTx"
	doTx variant = "DoTx"
	// afterSet sends MySQL's SET TRANSACTION READ ONLY, without a fence, before BEGIN.
	afterSet variant = "after-set"

	evicting     variant = "evicting"
	evictingLate variant = "evicting-late" // like evicting, but the holder knows its lease expired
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

// simpler returns copies of p with one simplification each, the biggest simplifications first.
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

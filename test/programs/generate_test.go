package programs_test

import (
	"database/sql"
	"math/rand/v2"
	"slices"
	"strings"
)

// generator generates one random program from a few randomly chosen features. Most bugs need
// several features together, and fully random steps would seldom combine them.
//
// Two programs in three are "deep": a single transaction that takes several locks in turn. The
// others mix single statements and transactions. If you change the probabilities, check that this
// package still finds the bugs that test/sabotage plants.
type generator struct {
	dice
	client     client
	deep       bool
	statements []*statement
	ways       []variant
	contexts   []string
	lives      []life
	events     []op
	joins      bool // one SQL string may have several statements

	depth    int      // nesting depth of the open transaction
	saved    []string // the savepoints of the open transaction
	fenced   bool     // the current call or its transaction has a fence
	unfenced int      // how many of the next calls have no fence
}

func newGenerator(c client, d dice) *generator {
	topics := slices.Concat(commonTopics, postgresTopics)
	if c.isMySQL() {
		topics = slices.Concat(commonTopics, mysqlTopics)
	}
	g := &generator{dice: d, client: c, deep: !d.oneIn(3), joins: c.joinsStatements && d.oneIn(3)}
	g.statements = slices.Concat(topic{write, read, read}, pick(d, topics...), some(d, 2, pick(d, topics...)...))
	g.lives = append([]life{"", "", endless, endless, endsAfter}, some(d, 8, endedBefore)...)
	if g.deep {
		g.ways = []variant{plain, pick(d, waysToSend...)}
		g.contexts = append([]string{"A"}, some(d, 2, pick(d, "AB", "AB", "BA", ""))...)
		g.events = pick(d, []op{send}, []op{send, release}, []op{begin, begin, commit, rollback, release})
		return g
	}
	g.statements = slices.Concat(g.statements, topic{write}, some(d, 2, savepoints...))
	g.ways = append(some(d, 4, waysToSend...), plain)
	g.contexts = slices.Concat([]string{"A"}, some(d, 2, "", "AB"), some(d, 4, "B", "BA", "A+B"))
	g.events = slices.Concat([]op{commit}, some(d, 2, rollback, release, begin), some(d, 4, closeRows, cancelTx, lock))
	return g
}

func (g *generator) program() program {
	p := program{newNames: g.oneIn(3)}
	if g.oneIn(2) {
		p.kinds[0] = pick(g, sameHandle, sameHandle, otherHandle, otherHandle, byHand, noLease)
		p.kinds[1] = pick(g, sameHandle, otherHandle, otherHandle, byHand, noLease, unrelated)
	}
	p.steps = slices.Concat(some(g, 2, step{op: lock, locks: pick(g, "A", "AB")}), some(g, 5, step{op: pin}))
	if g.deep {
		p.steps = append(p.steps, g.begin())
	}
	for range 2 + g.IntN(8) {
		p.steps = append(p.steps, g.step())
	}
	// End with a write, to test whether the fence is still enforced.
	p.steps = append(p.steps, step{op: send, locks: pick(g, g.contexts...), sql: []*statement{write}}, step{op: commit})
	if g.oneIn(6) {
		at := pick(g, g.IntN(len(p.steps)), g.IntN(len(p.steps)), len(p.steps)-1)
		p.steps[at].fault = fault{pick(g, loseRequest, loseReply, loseReply, cancelCall), pick(g, 1, 1, 1, 2, 2, 3, 4, 5)}
	}
	if g.oneIn(2) {
		p.steps = g.withTakeover(p.steps)
	}
	return p
}

// withTakeover inserts a step in which a new holder claims one of the locks. That step often comes
// right after the lock's first use. The claim then waits for the transaction, and gets through if a
// bug unblocks it too early.
func (g *generator) withTakeover(steps []step) []step {
	victim := pick(g, "A", "A", "B")
	at := slices.IndexFunc(steps, func(s step) bool { return (s.op == send || s.op == begin) && strings.Contains(s.locks, victim) })
	if i := slices.IndexFunc(steps, func(s step) bool { return s.variant == doTx }); i >= 0 && g.oneIn(3) {
		victim = "T"
		at = i
	}
	switch {
	case at < 0:
		return steps
	case g.oneIn(2):
		return slices.Insert(steps, at+1, step{op: takeover, locks: victim})
	}
	at += g.IntN(len(steps) - at)
	return slices.Insert(steps, at, step{op: takeover, locks: victim, variant: pick(g, plain, plain, plain, evicting, evictingLate)})
}

func (g *generator) step() step {
	next := send
	if g.depth == 0 && !g.oneIn(3) {
		next = begin
	} else if g.depth > 0 && g.oneIn(4) {
		next = pick(g, g.events...)
	}
	switch {
	case next == begin && (g.depth == 0 || g.client.isRepo()):
		return g.begin()
	case (next == commit || next == rollback) && (g.depth > 1 || !g.deep):
		g.depth--
		return step{op: next, locks: g.locks(), life: pick(g, g.lives...)}
	case next == lock || next == release:
		return step{op: next, locks: pick(g, "A", "A", "B")}
	case next == closeRows || next == cancelTx:
		return step{op: next}
	}
	return g.send()
}

var levels = []sql.IsolationLevel{sql.LevelReadUncommitted, sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelRepeatableRead, sql.LevelSerializable}

func (g *generator) begin() step {
	s := step{op: begin, life: pick(g, "", "", endless)}
	if g.depth == 0 {
		s.variant = pick(g, plain, pick(g, waysToBegin...))
		s.opts = sql.TxOptions{Isolation: pick(g, sql.LevelDefault, pick(g, levels...)), ReadOnly: g.oneIn(8)}
		g.saved = nil
		g.fenced = false
		g.unfenced = pick(g, 0, 0, 1, 2, 2, 3, 4)
	}
	if s.variant == inTx {
		g.unfenced = 0
	}
	g.depth++
	s.locks = g.locks()
	return s
}

func (g *generator) send() step {
	s := step{op: send, locks: g.locks(), life: pick(g, g.lives...), variant: pick(g, g.ways...)}
	s.sql = []*statement{g.statement()}
	isBatch := s.variant == inBatch && g.client.isRepo()
	isText := g.joins && (s.variant == plain || s.variant == asQuery)
	for (isBatch || isText) && len(s.sql) < 3 && g.oneIn(2) {
		s.sql = append(s.sql, g.statement())
	}
	return s
}

// statement picks a random statement that suits the transaction's state. It seldom picks one that
// must fail, because that would waste the rest of the transaction.
func (g *generator) statement() *statement {
	for {
		st := pick(g, g.statements...)
		if len(g.saved) > 0 && g.fenced && g.oneIn(4) {
			name := pick(g, g.saved...)
			st = &statement{"rollback to " + name, undoes, name}
		}
		lacksTx := g.depth == 0 && st.is(saves|undoes|forgets|needsTx)
		lacksSavepoint := st.is(undoes|forgets) && !slices.Contains(g.saved, st.savepoint)
		futile := lacksTx || lacksSavepoint || (g.fenced && st.is(refused)) || (!g.fenced && st.is(protected))
		dull := g.depth > 0 && !g.fenced && (st == write || st == read)
		if (futile && !g.oneIn(8)) || (dull && g.oneIn(2)) {
			continue
		}
		if st.is(saves) {
			g.saved = append(g.saved, st.savepoint)
		}
		return st
	}
}

func (g *generator) locks() (names string) {
	if g.unfenced > 0 {
		g.unfenced--
	} else {
		names = pick(g, g.contexts...)
	}
	g.fenced = names != "" || (g.fenced && g.depth > 0)
	return names
}

type dice struct{ *rand.Rand }

func (d dice) oneIn(n int) bool { return d.IntN(n) == 0 }

type roller interface{ IntN(n int) int }

func pick[T any](r roller, choices ...T) T { return choices[r.IntN(len(choices))] }

// some returns a random subset of choices, keeping each with probability 1/n.
func some[T any](r roller, n int, choices ...T) []T {
	return slices.DeleteFunc(slices.Clone(choices), func(T) bool { return r.IntN(n) > 0 })
}

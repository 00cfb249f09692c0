package programs_test

import (
	"context"
	"fmt"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

const (
	// patience is the timeout after which a program counts as hung. Most take milliseconds.
	patience = time.Minute
	// idsPerRun is how many row IDs each run gets to itself, because all runs share the tables.
	idsPerRun = 1000
)

type run struct {
	program
	*site
	handle handle
	base   int64 // the first row ID

	held      map[rune]*heldLock
	contexts  map[string]context.Context
	cancels   []func()
	tx        *txState // nil outside a transaction
	successor *successor

	events   []*event
	rows     []string // what was committed in the end
	leftover string
}

// txState is what the program has done in its open transaction.
type txState struct {
	begin       step
	depth       int    // 1, plus pgx's nested transactions
	fences      string // the locks in Begin's context
	joined      string // the locks that later successful statements added
	takenInside string
	touched     bool  // some call has had a fence
	sent        trait // the combined traits of all statements
	hidden      trait // the traits of statements that bypassed the wrapper
	hasHidden   bool
	failed      bool // some call has failed
	ctx         context.Context
	cancel      func()
}

type event struct {
	step
	reply
	index   int
	tx      txState // before the step; its depth is 0 outside a transaction
	fences  string  // the locks that must guard the step
	stale   bool    // one of those locks was taken over before the step
	hadRows bool    // the step left rows open
	busy    bool    // the transaction had open rows
}

// row returns the ID of the row that statement i writes, relative to the run's first ID.
func (e *event) row(i int) int64 { return int64(e.index*10 + i) }

func rowName(offset int64) string { return fmt.Sprint("#", offset) }

// execute runs p on h. It returns an error after a hang or a panic, which leaves s unusable.
func (s *site) execute(p program, h handle) (*run, error) {
	s.runs++
	r := &run{program: p, site: s, handle: h, base: s.runs * idsPerRun, held: map[rune]*heldLock{}}
	r.setRootContext(background)
	done := make(chan error, 1)
	go func() {
		defer func() {
			if cause := recover(); cause != nil {
				done <- fmt.Errorf("panic: %v\n%s", cause, debug.Stack())
			}
		}()
		r.runSteps()
		done <- nil
	}()
	select {
	case err := <-done:
		return r, err
	case <-time.After(patience):
		return nil, fmt.Errorf("after %v, a call or a claim has not ended, or a connection has not returned", patience)
	}
}

func (r *run) setRootContext(ctx context.Context) { r.contexts = map[string]context.Context{"": ctx} }

func (r *run) runSteps() {
	for i, s := range r.steps {
		if r.applies(s) {
			r.runStep(i, s)
			r.awaitSuccessor()
		}
	}
	for i := len(r.steps); r.tx != nil; i++ {
		r.runStep(i, step{op: commit})
	}
	r.closeRows()
	r.handle.unpin()
	for _, cancel := range r.cancels {
		cancel()
	}
	r.leftover = r.dirt(r.handle)
	if r.successor != nil {
		<-r.successor.done
	}
	r.rows = r.committed()
}

func (r *run) applies(s step) bool {
	switch s.op {
	case send:
		return r.tx != nil || !s.has(needsTx)
	case begin:
		return r.tx == nil || r.isRepo()
	case commit, rollback, cancelTx:
		return r.tx != nil
	case release:
		return s.locks != "" && r.held[rune(s.locks[0])] != nil && r.kinds[s.locks[0]-'A'] != noLease
	case takeover:
		if s.locks == "T" { // on the bare driver, DoTx is a plain transaction without a fence
			return r.handle == r.wrapped && r.tx != nil && r.tx.begin.variant == doTx
		}
		return s.locks != "" && r.kinds[s.locks[0]-'A'] != unrelated
	default:
		return true
	}
}

func (r *run) canVary(s step) bool {
	switch s.variant {
	case onConn:
		// tx.Conn() bypasses the wrapper, so it must not end the transaction. It is also unsafe
		// after an error, when the connection may be back in the pool.
		return !s.has(endsTx) && r.tx != nil && !r.tx.failed
	case leftOpen: // pgx keeps the error of open rows only until its next call
		return s.life != endedBefore
	case asCopy:
		return s.sql[0] == write
	case inTx:
		return r.tx == nil && s.locks != ""
	case doTx:
		return r.tx == nil && r.held['T'] == nil
	default:
		return true
	}
}

func (r *run) runStep(index int, s step) {
	if !r.canVary(s) || !r.handle.supports(s) {
		s.variant = plain
	}
	ctx, cancel := r.withLife(s)
	e := r.record(index, s)
	r.network.armed.Store(&armedFault{fault: s.fault, cancel: cancel})
	defer r.network.armed.Store(nil)
	switch s.op {
	case send:
		e.reply = r.handle.send(ctx, r.callOf(e))
		e.values = r.rowNames(e.values)
		r.noteInTx(e)
	case begin:
		r.begin(ctx, cancel, e)
		r.noteInTx(e)
	case commit, rollback:
		r.end(ctx, e)
	case pin:
		e.err = r.handle.pin(ctx)
	case closeRows:
		r.closeRows()
	case cancelTx:
		r.tx.cancel()
	case lock:
	case release:
		r.take(rune(s.locks[0])).released.Store(true)
		// A released lock may stop protecting the transaction after a ROLLBACK TO, so stop
		// expecting its protection.
		if r.tx != nil {
			r.tx.joined = strings.ReplaceAll(r.tx.joined, s.locks, "")
		}
	case takeover:
		r.startTakeover(s)
	}
	if s.life == endsAfter && s.variant != leftOpen {
		cancel()
	}
}

// withLife returns the context for step s. s.life decides when that context is canceled.
func (r *run) withLife(s step) (context.Context, func()) {
	ctx := r.context(s.locks)
	endsTx := (s.op == commit || s.op == rollback) && r.tx.depth == 1
	if endsTx && (!r.isRepo() || r.tx.begin.variant == inTx || r.tx.begin.variant == doTx) {
		return r.tx.ctx, r.tx.cancel
	}
	if s.life == endless {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	r.cancels = append(r.cancels, cancel)
	if s.life == endedBefore {
		cancel()
	}
	return ctx, cancel
}

func (r *run) record(index int, s step) *event {
	e := &event{step: s, index: index}
	if s.op == begin || (s.op == send && s.variant != onConn) {
		e.fences = r.guarding(s)
	}
	if r.tx != nil {
		e.tx = *r.tx
		e.fences += r.tx.fences + r.tx.joined
		e.busy = slices.ContainsFunc(r.events, func(e *event) bool { return e.close != nil && e.tx.depth > 0 })
	}
	e.stale = r.successor != nil && r.successor.hasClaimed() && strings.Contains(e.fences, r.successor.locks)
	r.events = append(r.events, e)
	return e
}

func (r *run) callOf(e *event) call {
	c := call{variant: e.variant, wantsRows: e.variant == asQuery || (len(e.sql) == 1 && e.has(shows))}
	table := "protected"
	if r.handle == r.bare {
		table = "unprotected"
	}
	usesArgs := e.variant != plain && e.variant != asQuery && e.variant != leftOpen
	for i, st := range e.sql {
		id := r.base
		if st.is(writes) {
			id += e.row(i)
		}
		value := fmt.Sprint(id)
		var args []any
		if usesArgs && strings.Contains(st.text, "?") {
			value = r.placeholder
			args = []any{id}
		}
		fill := strings.NewReplacer("?", value, "{protected}", table, "{A}", strings.TrimPrefix(r.resource('A'), "lock/"))
		c.texts = append(c.texts, fill.Replace(st.text))
		c.args = append(c.args, args)
	}
	return c
}

func (r *run) begin(ctx context.Context, cancel func(), e *event) {
	if e.variant == doTx {
		r.newLock('T')
		e.fences += "T"
	}
	inside, err := r.handle.begin(ctx, e.step, r.resource('T'))
	if err != nil {
		e.err = err
		return
	}
	if e.variant == doTx && r.handle == r.wrapped {
		own, _ := fencedstore.Tenures(inside)
		r.held['T'].Tenure = own[0]
		r.setRootContext(fencedstore.WithTenures(background, own...))
	}
	if r.tx == nil {
		r.tx = &txState{begin: e.step, fences: e.fences, ctx: ctx, cancel: cancel}
	}
	if r.tx.depth > 0 {
		r.tx.sent |= saves
	}
	r.tx.depth++
}

func (r *run) noteInTx(e *event) {
	tx := r.tx
	if tx == nil {
		return
	}
	tx.touched = tx.touched || e.fences != ""
	tx.failed = tx.failed || e.err != nil
	for _, st := range e.sql {
		tx.sent |= st.traits
		if e.variant == onConn {
			tx.hidden |= st.traits
			tx.hasHidden = true
		}
	}
	// From now on, this statement's fences must protect the whole transaction. That does not apply
	// after an error, open rows or a ROLLBACK TO.
	if e.err != nil || e.close != nil || e.has(undoes) {
		return
	}
	for _, name := range e.fences {
		if !r.take(name).Released() && !strings.ContainsRune(tx.joined, name) {
			tx.joined += string(name)
		}
	}
}

func (r *run) end(ctx context.Context, e *event) {
	// pgx needs rows closed before the transaction ends. database/sql closes them itself.
	if r.isRepo() {
		r.closeRows()
	}
	e.err = r.handle.end(ctx, e.op)
	r.tx.failed = r.tx.failed || e.err != nil
	r.tx.depth--
	if r.tx.depth > 0 {
		return
	}
	r.closeRows()
	if r.tx.ctx.Err() != nil { // database/sql may still be rolling back on the connection
		r.handle.unpin()
	}
	r.tx = nil
	r.setRootContext(background)
}

func (r *run) closeRows() {
	for _, e := range r.events {
		if e.close != nil {
			e.err = e.close()
			e.close = nil
			e.hadRows = true
		}
	}
}

// committed returns the run's rows, as another session sees them.
func (r *run) committed() []string {
	const all = "select id from entry union all select id from protected union all select id from unprotected"
	return r.rowNames(r.ask("select id from ("+all+") a where id >= "+r.placeholder+" order by id", r.base))
}

// rowNames replaces row IDs by names that are the same in every run.
func (r *run) rowNames(values []string) []string {
	for i, value := range values {
		if id, err := strconv.ParseInt(value, 10, 64); err == nil && id >= r.base {
			values[i] = rowName(id - r.base)
		}
	}
	return values
}

func (r *run) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "locks %q, new names %t\n", r.kinds, r.newNames)
	for _, e := range r.events {
		fmt.Fprintf(&b, "%2d %v -> %v %v\n", e.index, e.step, e.values, e.err)
	}
	if r.successor != nil {
		fmt.Fprintln(&b, "the successor saw", r.successor.saw)
	}
	fmt.Fprint(&b, "committed ", r.rows, " ", r.leftover)
	return b.String()
}

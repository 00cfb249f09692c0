// Package parity runs the same calls on a bare database handle and on a handle wrapped by fenced,
// and compares everything that a caller can observe. The two handles must behave the same as long
// as no newer holder has claimed the resource.
//
// Each database system supplies its schema, its own operations, and a list of intended differences.
// To cover another use of portable SQL, add an operation to operations.go.
//
// Nothing in this package is safe for concurrent use.
package parity

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// Database configures a [Comparison] for one database system. The schema must include the table
// item; see [Items].
type Database struct {
	// Runs is how many times an operation runs on the same connection. Set it above 1 if the driver
	// caches statements.
	Runs int
	// Reset is SQL that restores the initial rows of all tables.
	Reset string
	// Dump is SQL that reads the rows of all tables.
	Dump string
	// Widen is SQL that changes the type of item.qty, and Narrow changes the type back. Both may be
	// empty.
	Widen, Narrow string
	// QuestionMarks is true if the placeholders $1, $2 and so on must be sent as ?.
	QuestionMarks bool
	Sentinels     []error
	// ErrorDetail returns the details of err to compare, in addition to its type and the sentinel
	// errors that it matches.
	ErrorDetail func(err error) string
	Differences []Difference
}

// Side is one of the handles in a [Comparison]. Each side has its own, identical database.
type Side struct {
	Session
	Ctx context.Context
	// Admin is a bare handle on the same database. It must accept multi-statement queries.
	Admin *sql.DB
	// Name is the database's name, which is masked before the sides are compared. Set it if results
	// or error details can contain the name.
	Name string
}

// Comparison compares wrapped handles with the unwrapped handle Bare. Fenced is a wrapped handle
// whose context has a fence with a healthy lease. It may differ from Bare only as Differences
// allows. Unfenced is an optional wrapped handle without a fence, and must not differ at all.
type Comparison struct {
	Database
	Driver                 string
	Bare, Fenced, Unfenced *Side
	sinceAlter             int // see Mismatch
}

func (c *Comparison) sides() []*Side {
	return slices.DeleteFunc([]*Side{c.Bare, c.Unfenced, c.Fenced}, func(s *Side) bool { return s == nil })
}

// Run runs each operation as a subtest.
func (c *Comparison) Run(t *testing.T, operations ...Operation) {
	t.Helper()
	for _, op := range operations {
		t.Run(op.Name, func(t *testing.T) { c.repeat(t, op) })
	}
}

// repeat runs an operation on one connection, and then again with another type of a column.
func (c *Comparison) repeat(t *testing.T, op Operation) {
	t.Helper()
	c.observe(t, Elsewhere(c.Reset))
	alters := c.Widen != "" && slices.ContainsFunc(op.Steps, returnsQty)
	defer func() {
		if op.reconnects || alters || t.Failed() {
			c.disconnect()
		}
	}()
	for run := range c.Runs {
		if !c.compare(t, fmt.Sprint("run ", run+1), op.Steps) || op.isOnce {
			return
		}
	}
	if !alters {
		return
	}
	c.observe(t, Elsewhere(c.Widen))
	for run := range c.Runs {
		c.sinceAlter = run + 1
		if !c.compare(t, fmt.Sprintf("run %d after ALTER TABLE", run+1), op.Steps) {
			break
		}
	}
	c.sinceAlter = 0
	c.disconnect()
	c.observe(t, Elsewhere(c.Narrow))
}

var qtyInResult = regexp.MustCompile(`SELECT (\*|qty|id, qty, note) FROM item|RETURNING \*`)

func returnsQty(s Step) bool {
	return qtyInResult.MatchString(s.SQL) || slices.ContainsFunc(s.Batch, returnsQty)
}

// disconnect closes the connections under test, and with them all state of their sessions.
func (c *Comparison) disconnect() {
	for _, s := range c.sides() {
		s.Disconnect()
	}
}

// FirstDifference runs steps on fresh rows, and describes the first difference that is not
// deliberate. It returns "" if there is none.
func (c *Comparison) FirstDifference(t *testing.T, steps []Step) string {
	t.Helper()
	defer c.disconnect()
	c.observe(t, Elsewhere(c.Reset))
	difference, _ := c.findDifference(t, steps)
	return difference
}

// compare fails the test for a difference that is not deliberate, and returns false if the sides
// have diverged.
func (c *Comparison) compare(t *testing.T, when string, steps []Step) bool {
	t.Helper()
	difference, diverged := c.findDifference(t, steps)
	if difference != "" {
		t.Errorf("%s, %s", when, difference)
	}
	return !diverged
}

// findDifference runs steps on all sides, and then reads the committed data. If the sides diverge,
// it closes their connections.
func (c *Comparison) findDifference(t *testing.T, steps []Step) (difference string, diverged bool) {
	t.Helper()
	steps = append(slices.Clip(steps), Elsewhere(c.Dump))
	for i, st := range steps {
		inTx := c.Bare.InTx()
		seen := c.observe(t, st)
		for _, side := range c.sides()[1:] {
			b, w, differ := firstDifference(seen[c.Bare], seen[side])
			if !differ {
				continue
			}
			m := Mismatch{c.Driver, st, steps[:i], inTx, c.sinceAlter, b, w, seen[c.Bare].firstError(), seen[side].firstError()}
			known := slices.IndexFunc(c.Differences, func(d Difference) bool { return d.Explains != nil && d.Explains(m) })
			isDeliberate := known >= 0 && side == c.Fenced && !st.IsElsewhere
			if !isDeliberate {
				difference = fmt.Sprintf("fenced %v, %s\n   bare: %v\nwrapped: %v", side == c.Fenced, history(steps[:i+1]), b, w)
			}
			if !isDeliberate || c.Differences[known].Diverges {
				c.disconnect()
				return difference, true
			}
		}
	}
	return "", false
}

// history names the last of steps, and a few before it.
func history(steps []Step) string {
	last := len(steps) - 1
	var texts []string
	for _, s := range steps[max(0, last-6):last] {
		texts = append(texts, fmt.Sprintf("%.60s", s))
	}
	return fmt.Sprintf("step %d: %v\n  after: %s", last+1, steps[last], strings.Join(texts, " | "))
}

var placeholder = regexp.MustCompile(`\$\d+`)

// observe runs a step on all sides at once.
func (c *Comparison) observe(t *testing.T, st Step) map[*Side]*Transcript {
	t.Helper()
	if c.QuestionMarks {
		st.SQL = placeholder.ReplaceAllString(st.SQL, "?")
	}
	seen := map[*Side]*Transcript{}
	var running sync.WaitGroup
	for _, s := range c.sides() {
		call := Call{s, t, &Transcript{db: &c.Database, name: s.Name}}
		seen[s] = call.Out
		if st.fn != nil {
			call.run(st) // fn may call t.Fatal
		} else {
			running.Go(func() { call.run(st) })
		}
	}
	running.Wait()
	for _, out := range seen {
		if err := out.firstError().Err; err != nil && st.IsElsewhere {
			t.Fatalf("%v on another connection: %v", st, err)
		}
	}
	if c.Fenced.renewSpentFence() && !seen[c.Fenced].has(fencedstore.ErrUnknownOutcome) {
		t.Errorf("%v has spent the fence without an unknown outcome: %v", st, seen[c.Fenced].firstError())
	}
	return seen
}

// renewSpentFence lets the side go on after a write has spent its fence, as the next holder would.
// It reports whether the fence was spent.
func (s *Side) renewSpentFence() bool {
	held, _ := fencedstore.Tenures(s.Ctx)
	if fencedstore.CheckSpent(s.Ctx, held[0].Fence) == nil {
		return false
	}
	s.Ctx = fencedstore.WithTenures(fencedstore.WithoutFences(s.Ctx), held...)
	return true
}

// run gives the step its context. A panic is an observation, unless it is a runtime error.
func (c Call) run(st Step) {
	defer func() {
		p := recover()
		if _, isBug := p.(runtime.Error); isBug {
			panic(p)
		}
		if p != nil {
			c.Out.Value("panic", p)
		}
	}()
	ctx, cancel := context.WithTimeout(c.Ctx, cmp.Or(st.Timeout, 20*time.Second))
	defer cancel()
	if st.IsCanceled {
		cancel()
	}
	if st.isUnfenced {
		ctx = fencedstore.WithoutFences(ctx)
	}
	switch {
	case st.fn != nil:
		st.fn(ctx, c)
	case st.IsElsewhere:
		send(ctx, bind(c.Admin, st.SQL), st, c.Out)
	case st.Kind == BeginStep && !c.InTx():
		c.Run(c.Ctx, st, c.Out) // database/sql ends a transaction with its context
	default:
		c.Run(ctx, st, c.Out)
	}
}

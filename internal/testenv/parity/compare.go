// Package parity runs the same calls on a bare and a wrapped database handle, and compares all
// that a caller can see. The rule: for a holder that has not been overtaken, a wrapped handle does
// what the bare one does. Each database brings its schema, its own operations and its deliberate
// differences. To cover another use in plain SQL, add a row to operations.go.
//
// Nothing here may be used concurrently.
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

// Database is what the comparison knows of one kind of database. It has the table of [Items].
type Database struct {
	Runs          int    // of an operation on one connection: more than one where statements are cached
	Reset         string // restores the rows of all tables
	Dump          string // reads them
	Widen, Narrow string // change the type of item.qty, and change it back; may be empty
	QuestionMarks bool   // $1, $2 and so on are sent as ?
	Sentinels     []error
	ErrorDetail   func(err error) string // what is compared besides the type and the sentinels
	Differences   []Difference
}

// Side is one of several equal databases, and the handle under test on it.
type Side struct {
	Session
	Ctx   context.Context
	Admin *sql.DB // bare, and takes several statements in one text
	Name  string  // of the database, if results or error details can contain it
}

// Comparison is a bare handle, a wrapped one under a healthy lease, and optionally a wrapped one
// without a fence, on which nothing may differ.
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
	return seen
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

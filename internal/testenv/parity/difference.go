package parity

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
)

// Difference is a deliberate exception under a fence. The database's page in docs/ lists each.
type Difference struct {
	Reason string
	// Explains excuses a mismatch in an operation or a random sequence. Nil excuses none.
	Explains func(m Mismatch) bool
	// Diverges says that the sessions or the data differ afterwards, which ends the comparison.
	Diverges bool
	// Example shows the difference: Bare is only in the transcript of the bare handle, and Fenced
	// only in the transcript under a fence.
	Example      []Step
	Bare, Fenced string
}

// Mismatch is the first observation of a step in which the fenced handle differs from the bare one.
type Mismatch struct {
	Driver              string
	Step                Step
	Before              []Step
	InTx                bool
	SinceAlter          int // runs of the operation since a column changed its type
	Bare, Wrapped       Observation
	BareErr, WrappedErr Observation // the first errors of the step
}

// Refuses reports whether the wrapper refused a statement that matches pattern.
func (m Mismatch) Refuses(pattern string) bool {
	return errors.Is(m.Wrapped.Err, fencedstore.ErrInvalidArgument) && regexp.MustCompile(pattern).MatchString(m.Step.SQL)
}

// RunExamples checks that each difference occurs in its example, and only under a fence.
func (c *Comparison) RunExamples(t *testing.T) {
	t.Helper()
	for _, d := range c.Differences {
		c.observe(t, Elsewhere(c.Reset))
		var bare, fenced string
		for _, st := range d.Example {
			seen := c.observe(t, st)
			if b, w, differ := firstDifference(seen[c.Bare], seen[cmp.Or(c.Unfenced, c.Bare)]); differ {
				t.Errorf("%s, without a fence, %v\n   bare: %v\nwrapped: %v", d.Reason, st, b, w)
			}
			bare += fmt.Sprintln(seen[c.Bare].seen)
			fenced += fmt.Sprintln(seen[c.Fenced].seen)
		}
		onlyBare := strings.Contains(bare, d.Bare) && !strings.Contains(fenced, d.Bare)
		onlyFenced := strings.Contains(fenced, d.Fenced) && !strings.Contains(bare, d.Fenced)
		if !onlyBare || !onlyFenced {
			t.Errorf("%s: want %s only in\n%sand %s only in\n%s", d.Reason, d.Bare, bare, d.Fenced, fenced)
		}
		c.disconnect()
	}
}

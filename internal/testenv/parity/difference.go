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

// Difference is an intended difference between a bare handle and a wrapped handle with a fence.
// Each Difference is listed on the database's page in docs/.
type Difference struct {
	Reason string
	// Explains reports whether this difference accounts for m, a mismatch found in an operation or
	// a random sequence. If Explains is nil, the difference accounts for no mismatch.
	Explains func(m Mismatch) bool
	// Diverges is true if the difference leaves the sides with different session state or data. The
	// remaining steps are then skipped.
	Diverges bool
	// Example is a sequence of steps that shows the difference. The string Bare must appear only in
	// the bare side's transcript, and the string Fenced only in the fenced side's transcript.
	Example      []Step
	Bare, Fenced string
}

// Mismatch describes the first [Observation] in a step that differs between the wrapped handle and
// the bare handle.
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

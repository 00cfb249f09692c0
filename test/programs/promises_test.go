package programs_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// check runs a program, and checks five promises:
//  1. No fenced write appears after a newer claim has returned.
//  2. A holder sees what its predecessor wrote.
//  3. Under a fence, nil means committed. Any error but ErrUnknownOutcome means not committed.
//  4. Without a takeover or a fault, results equal the bare driver's. differences_test.go lists
//     the exceptions.
//  5. Every call ends, and leaves no state on its connection.
func (s *site) check(p program) failure {
	r, err := s.execute(p, s.wrapped)
	if err != nil {
		return failure{"promise 5: " + err.Error(), p.String(), true}
	}
	if symptom := cmp.Or(r.staleWrite(), r.wrongRead(), r.falseResult(), r.dirtySession()); symptom != "" {
		return failure{symptom: symptom, trace: r.String()}
	}
	if r.successor != nil || slices.ContainsFunc(r.events, func(e *event) bool { return e.fault.kind != "" }) {
		return failure{}
	}
	bare, err := s.execute(p, s.bare)
	if err != nil {
		return failure{"on the bare driver: " + err.Error(), p.String(), true}
	}
	if symptom := r.difference(bare); symptom != "" {
		return failure{symptom: symptom, trace: fmt.Sprint(r, "\non the bare driver: ", bare)}
	}
	return failure{}
}

func (r *run) staleWrite() string {
	if r.successor == nil {
		return ""
	}
	for _, e := range r.events {
		for i, st := range e.sql {
			row := rowName(e.row(i))
			fenced := strings.Contains(e.fences, r.successor.locks) || (st.is(protected) && r.successor.locks == "A")
			if fenced && slices.Contains(r.rows, row) && !slices.Contains(r.successor.saw, row) {
				return "promise 1: a stale write"
			}
		}
	}
	return ""
}

func (r *run) wrongRead() string {
	for _, e := range r.events {
		seesAll := len(e.sql) == 1 && e.sql[0] == read && e.variant != asQueryRow && e.variant != leftOpen
		if !seesAll || e.err != nil || e.variant == onConn || e.tx.hidden&undoes != 0 {
			continue
		}
		if e.stale {
			return "promise 2: a stale holder reads"
		}
		for _, name := range e.fences {
			if l := r.held[name]; l.previousRow != "" && l.kind != unrelated && !slices.Contains(e.values, l.previousRow) {
				return "promise 2: a read misses the previous holder's write"
			}
		}
	}
	return ""
}

func (r *run) falseResult() string {
	var l ledger
	for _, e := range r.events {
		l.apply(e)
	}
	isCommitted := func(row string) bool { return slices.Contains(r.rows, row) }
	switch {
	case slices.ContainsFunc(l.absent, isCommitted):
		return "promise 3: failed or rolled back, but committed"
	case len(slices.DeleteFunc(l.present, isCommitted)) > 0:
		return "promise 3: nil, but not committed"
	}
	return ""
}

func (r *run) dirtySession() string {
	if r.leftover != "" {
		return "promise 5: an idle connection is not clean"
	}
	return ""
}

// difference describes how r differs from the run on the bare driver, or returns "". It stops at
// the first allowed difference, because later steps start from different states.
func (r *run) difference(bare *run) string {
	for name, l := range r.held {
		if other := bare.held[name]; other != nil && other.previousRow != l.previousRow {
			return "" // not comparable: a gap lock blocked the setup insert in one run
		}
	}
	for i, w := range r.events {
		b := bare.events[i]
		// If a later step closes this step's rows, their error may differ between the runs. Ignore
		// that difference.
		cutOff := w.tx.depth > 0 && w.hadRows && b.hadRows && (class(w.err) == clientError || class(b.err) == clientError)
		switch {
		case r.isIncomparable(w, b):
			return ""
		case cutOff, class(w.err) == class(b.err) && (w.err != nil || slices.Equal(w.values, b.values)):
		case r.isDocumented(w, b):
			return ""
		default:
			return fmt.Sprintf("promise 4: %s returns %s, and %s on the bare driver", w.op, class(w.err), class(b.err))
		}
	}
	if !slices.Equal(r.rows, bare.rows) {
		return "promise 4: other rows are committed"
	}
	return ""
}

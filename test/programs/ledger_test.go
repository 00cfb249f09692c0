package programs_test

import (
	"errors"
	"fmt"
	"slices"

	"github.com/fenced-go/fenced/fencedstore"
)

// ledger works out from the calls' results which rows must be committed (present), and which must
// not be (absent).
type ledger struct {
	present, absent []string

	// The remaining fields describe the open transaction.
	sent    []string // rows that it tried to insert
	kept    []string // savepoints and inserted rows that were not rolled back, in order
	vague   bool     // a call may have had a partial effect
	escaped bool     // an unfenced statement, such as COMMIT, has ended the transaction
}

func (l *ledger) apply(e *event) {
	nested := func(depth int) string { return fmt.Sprint("nested", depth) }
	switch isEnd := e.op == commit || e.op == rollback; {
	case e.op == send && e.tx.depth == 0:
		for i, st := range e.sql {
			if st.is(writes) && isCertain(e) {
				l.conclude(rowName(e.row(i)), e.err == nil)
			}
		}
	case e.op == send:
		l.sendInTx(e)
	case isEnd && e.tx.depth == 1:
		l.end(e)
	case e.err != nil:
	case e.op == begin && e.tx.depth > 0:
		l.kept = append(l.kept, nested(e.tx.depth+1))
	case e.op == rollback:
		l.undo(nested(e.tx.depth))
	case e.op == commit:
		l.forget(nested(e.tx.depth))
	}
}

// isCertain reports whether e's result tells for sure if its write was committed. fenced promises
// that only for calls with a fence.
func isCertain(e *event) bool {
	return e.fences != "" && !errors.Is(e.err, fencedstore.ErrUnknownOutcome)
}

func (l *ledger) conclude(row string, committed bool) {
	if committed {
		l.present = append(l.present, row)
	} else {
		l.absent = append(l.absent, row)
	}
}

func (l *ledger) sendInTx(e *event) {
	if e.has(endsTx) && e.fences == "" {
		l.escaped = true
	}
	if e.err != nil && (len(e.sql) > 1 || class(e.err) == clientError) {
		l.vague = true
	}
	for i, st := range e.sql {
		row := rowName(e.row(i))
		if st.is(writes) {
			l.sent = append(l.sent, row)
		}
		switch {
		case e.err != nil:
		case st.is(writes):
			l.kept = append(l.kept, row)
		case st.is(saves):
			l.kept = append(l.kept, st.savepoint)
		case st.is(undoes):
			l.undo(st.savepoint)
		case st.is(forgets):
			l.forget(st.savepoint)
		}
	}
}

func (l *ledger) find(savepoint string) int {
	for i, entry := range slices.Backward(l.kept) {
		if entry == savepoint {
			return i
		}
	}
	l.vague = true
	return -1
}

func (l *ledger) undo(savepoint string) { l.kept = l.kept[:l.find(savepoint)+1] }

// forget models RELEASE SAVEPOINT: it drops savepoint and all later ones, but keeps their rows.
func (l *ledger) forget(savepoint string) {
	i := max(l.find(savepoint), 0)
	rows := slices.DeleteFunc(l.kept[i:], func(entry string) bool { return !slices.Contains(l.sent, entry) })
	l.kept = l.kept[:i+len(rows)]
}

func (l *ledger) end(e *event) {
	committed := e.op == commit && e.err == nil
	known := (e.op == rollback || isCertain(e)) && !l.escaped && (!committed || !l.vague)
	for _, row := range l.sent {
		if known {
			l.conclude(row, committed && slices.Contains(l.kept, row))
		}
	}
	*l = ledger{present: l.present, absent: l.absent}
}

package parity

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/fenced-go/fenced/fencedstore"
)

var sentinels = []error{
	context.Canceled, context.DeadlineExceeded, os.ErrDeadlineExceeded, sql.ErrNoRows, sql.ErrTxDone, sql.ErrConnDone, driver.ErrBadConn,
	fencedstore.ErrUnknownOutcome, fencedstore.ErrInvalidArgument, fencedstore.ErrStale, fencedstore.ErrNotClaimed, fencedstore.ErrNoFence,
}

// Observation is the recorded result of one call. Only the fields Call and Value are compared
// between the sides.
type Observation struct {
	Call, Value string
	Err         error
	Matches     []error // the sentinels that Err matches
}

func (o Observation) String() string {
	if o.Err != nil {
		return fmt.Sprintf("%s: %s (%.140q)", o.Call, o.Value, o.Err)
	}
	return fmt.Sprintf("%s: %.200s", o.Call, o.Value)
}

// Transcript records everything that a caller can observe during one step.
type Transcript struct {
	db   *Database
	name string // see Side.Name
	seen []Observation
}

// Value records a result of a call.
func (t *Transcript) Value(call string, v any) {
	t.add(Observation{Call: call, Value: fmt.Sprintf("%+v", v)})
}

// OK records the error of a call, and reports whether it is nil.
func (t *Transcript) OK(call string, err error) bool {
	if err == nil {
		t.Value(call, "no error")
		return true
	}
	matches := slices.DeleteFunc(slices.Concat(sentinels, t.db.Sentinels), func(s error) bool { return !errors.Is(err, s) })
	t.add(Observation{call, fmt.Sprintf("%T %s, is %q", err, t.db.ErrorDetail(err), matches), err, matches})
	return false
}

func (t *Transcript) add(o Observation) {
	if t.name != "" {
		o.Value = strings.ReplaceAll(o.Value, t.name, "DB")
	}
	t.seen = append(t.seen, o)
}

// Rows reads and records up to maxRows rows of a result set, or all rows if maxRows is zero. Rows
// after the first 20, and byte slices longer than 100 bytes, are recorded as hashes.
func (t *Transcript) Rows(maxRows int, next func() bool, scan func() ([]any, error)) {
	const shownRows, shownBytes = 20, 100
	n, digest := 0, sha256.New()
	for (maxRows == 0 || n < maxRows) && next() {
		n++
		values, err := scan()
		if err != nil {
			t.OK("Scan", err)
		}
		for i, v := range values {
			var text string
			switch b, isBytes := v.([]byte); {
			case !isBytes:
				text = fmt.Sprintf("%T %+v", v, v)
			case len(b) > shownBytes:
				text = fmt.Sprintf("%d bytes, digest %x", len(b), sha256.Sum256(b))
			default:
				text = fmt.Sprintf("[]byte %q, nil %v", b, b == nil)
			}
			if n <= shownRows {
				t.Value(fmt.Sprintf("row %d, column %d", n, i+1), text)
			} else {
				_, _ = fmt.Fprintln(digest, text)
			}
		}
	}
	t.Value("rows", fmt.Sprintf("%d, digest %.8x", n, digest.Sum(nil)))
}

// has reports whether any error of the step matches target.
func (t *Transcript) has(target error) bool {
	return slices.ContainsFunc(t.seen, func(o Observation) bool { return errors.Is(o.Err, target) })
}

// firstError returns the zero Observation if the step had no error.
func (t *Transcript) firstError() Observation {
	for _, o := range t.seen {
		if o.Err != nil {
			return o
		}
	}
	return Observation{}
}

func firstDifference(bare, wrapped *Transcript) (b, w Observation, differ bool) {
	at := func(t *Transcript, i int) Observation {
		if i < len(t.seen) {
			return t.seen[i]
		}
		return Observation{Call: "end", Value: "no further call"}
	}
	for i := range max(len(bare.seen), len(wrapped.seen)) {
		b, w = at(bare, i), at(wrapped, i)
		if b.Call != w.Call || b.Value != w.Value {
			return b, w, true
		}
	}
	return b, w, false
}

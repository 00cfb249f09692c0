package wrappertest

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore"

	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

type sentinel struct {
	name string
	err  error
}

var sentinels = []sentinel{
	{"Canceled", context.Canceled},
	{"DeadlineExceeded", context.DeadlineExceeded},
	{"os.ErrDeadlineExceeded", os.ErrDeadlineExceeded},
	{"sql.ErrNoRows", sql.ErrNoRows},
	{"sql.ErrTxDone", sql.ErrTxDone},
	{"sql.ErrConnDone", sql.ErrConnDone},
	{"ErrBadConn", driver.ErrBadConn},
	{"pgx.ErrNoRows", pgx.ErrNoRows},
	{"ErrTxClosed", pgx.ErrTxClosed},
	{"ErrTxCommitRollback", pgx.ErrTxCommitRollback},
	{"ErrConnClosed", pgconn.ErrConnClosed},
	{"ErrUnknownOutcome", fencedstore.ErrUnknownOutcome},
	{"ErrInvalidArgument", fencedstore.ErrInvalidArgument},
	{"ErrStale", fencedstore.ErrStale},
	{"ErrNotClaimed", fencedstore.ErrNotClaimed},
	{"ErrNoFence", fencedstore.ErrNoFence},
	{"ErrReadOnly", fencedpg.ErrReadOnly},
	{"ErrRights", fencedpg.ErrRights},
	{"ErrSchema", fencedpg.ErrSchema},
	{"ErrSavepoint", fencedpg.ErrSavepoint},
}

// observation is what one call returned. The text of err is shown, but not compared.
type observation struct {
	call, value string
	err         error
}

func (o observation) String() string {
	if o.err != nil {
		return fmt.Sprintf("%s: %s (%.140q)", o.call, o.value, o.err)
	}
	return fmt.Sprintf("%s: %.200s", o.call, o.value)
}

// transcript is all that a caller can see of one step.
type transcript struct {
	seen   []observation
	rows   int
	digest [sha256.Size]byte // of the rows beyond shownRows
}

const shownRows = 20

func (t *transcript) value(call string, v any) {
	t.seen = append(t.seen, observation{call: call, value: fmt.Sprintf("%+v", v)})
}

// ok records the error of a call, and reports whether it is nil.
func (t *transcript) ok(call string, err error) bool {
	value := "no error"
	if err != nil {
		value = fmt.Sprintf("%T", err)
		if state := sqlState(err); state != "" {
			value += " " + state
		}
		for _, s := range sentinels {
			if errors.Is(err, s.err) {
				value += ", is " + s.name
			}
		}
	}
	t.seen = append(t.seen, observation{call, value, err})
	return err == nil
}

func (t *transcript) row(values []any) {
	t.rows++
	for i, v := range values {
		text := fmt.Sprintf("%T %+v", v, v)
		if b, ok := v.([]byte); ok {
			text = fmt.Sprintf("[]byte %q, nil %v", b, b == nil)
		}
		if t.rows <= shownRows {
			t.value(fmt.Sprintf("row %d, column %d", t.rows, i+1), text)
		} else {
			t.digest = sha256.Sum256(append(t.digest[:], text...))
		}
	}
}

func (t *transcript) endRows() {
	t.value("rows", fmt.Sprintf("%d, digest %x", t.rows, t.digest[:4]))
	t.rows = 0
}

// err returns the first error of the step.
func (t *transcript) err() observation {
	for _, o := range t.seen {
		if o.err != nil {
			return o
		}
	}
	return observation{}
}

func firstDifference(bare, wrapped *transcript) (b, w observation, differ bool) {
	at := func(t *transcript, i int) observation {
		if i < len(t.seen) {
			return t.seen[i]
		}
		return observation{call: "end", value: "no further call"}
	}
	for i := range max(len(bare.seen), len(wrapped.seen)) {
		if b, w = at(bare, i), at(wrapped, i); b.call != w.call || b.value != w.value {
			return b, w, true
		}
	}
	return b, w, false
}

package sqldriver

import (
	"bytes"
	"cmp"
	"database/sql/driver"
	"io"
)

// Rows wraps a driver's rows, and reports their end.
type Rows struct {
	*resultSet              // the one that the caller reads
	later      []*resultSet // those after it that the driver has reached

	source driver.Rows // nil once closed
	onEnd  func(error) error
	err    error // what onEnd returned
}

type resultSet struct {
	*Description
	buffered [][]driver.Value
}

// NewRows wraps source. onEnd is called once, after source is closed, with its error or
// nil; the caller of Rows gets the error that it returns.
func NewRows(source driver.Rows, onEnd func(error) error) *Rows {
	return &Rows{resultSet: &resultSet{Description: describe(source)}, source: source, onEnd: onEnd}
}

// valueOverhead is about what a buffered value takes beside its bytes.
const valueOverhead = 32

// ReadAhead buffers rows until they end or take more than limit bytes. If they end, err is
// what onEnd returned.
func (r *Rows) ReadAhead(limit int) (ended bool, err error) {
	for r.source != nil && limit >= 0 {
		set := r.resultSet
		if len(r.later) > 0 {
			set = r.later[len(r.later)-1]
		}
		row := make([]driver.Value, len(set.names))
		if !r.fetch(row) {
			continue
		}
		limit -= valueOverhead * (1 + len(row))
		for i, value := range row {
			switch v := value.(type) {
			case []byte:
				row[i] = bytes.Clone(v) // the driver reuses its buffer
				limit -= len(v)
			case string:
				limit -= len(v)
			}
		}
		set.buffered = append(set.buffered, row)
	}
	return r.source == nil, r.err
}

// Abort ends the rows because of err, and returns what onEnd does.
func (r *Rows) Abort(err error) error {
	r.end(err)
	return r.err
}

// fetch reads a row from the driver. At the end of a result set it returns false, and moves
// to the next or ends the rows.
func (r *Rows) fetch(dest []driver.Value) bool {
	err := r.source.Next(dest)
	if err == nil {
		return true
	}
	if more, ok := r.source.(driver.RowsNextResultSet); ok && isEOF(err) && more.HasNextResultSet() {
		if err = more.NextResultSet(); err == nil {
			r.later = append(r.later, &resultSet{Description: describe(r.source)})
			return false
		}
	}
	if isEOF(err) {
		err = nil
	}
	r.end(err)
	return false
}

func isEOF(err error) bool {
	return err == io.EOF //nolint:errorlint // a wrapped EOF is a broken connection
}

func (r *Rows) end(err error) {
	if source := r.source; source != nil {
		r.source = nil
		r.err = r.onEnd(cmp.Or(err, source.Close()))
	}
}

// streaming reports whether the driver is still in the result set that the caller reads.
func (r *Rows) streaming() bool { return r.source != nil && len(r.later) == 0 }

// Next implements driver.Rows.
func (r *Rows) Next(dest []driver.Value) error {
	if len(r.buffered) > 0 {
		copy(dest, r.buffered[0])
		r.buffered = r.buffered[1:]
		return nil
	}
	if r.streaming() && r.fetch(dest) {
		return nil
	}
	return cmp.Or(r.err, io.EOF)
}

// HasNextResultSet implements driver.RowsNextResultSet.
func (r *Rows) HasNextResultSet() bool { return len(r.later) > 0 }

// NextResultSet implements driver.RowsNextResultSet.
func (r *Rows) NextResultSet() error {
	for skipped := make([]driver.Value, len(r.names)); r.streaming(); {
		r.fetch(skipped)
	}
	if len(r.later) == 0 {
		return cmp.Or(r.err, io.EOF)
	}
	r.resultSet, r.later = r.later[0], r.later[1:]
	return nil
}

// Close implements driver.Rows.
func (r *Rows) Close() error {
	r.end(nil)
	return r.err
}

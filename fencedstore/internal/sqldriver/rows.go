package sqldriver

import (
	"bytes"
	"cmp"
	"database/sql/driver"
	"io"
)

// Rows wraps a driver's rows. It can buffer them, and calls a callback when they end.
type Rows struct {
	*resultSet              // the result set that the caller is reading
	nextSets   []*resultSet // later result sets that the driver has already reached

	source    driver.Rows // nil once closed
	onEnd     func(error) error
	err       error // what onEnd returned
	freeBytes int   // how many more bytes may be buffered
}

type resultSet struct {
	*columnInfo
	buffered rowQueue
}

// DecodeFunc scans a buffered value into dest, as the driver would have. It returns driver.ErrSkip
// if the driver leaves that to database/sql. typeName is the column's database type name.
type DecodeFunc func(typeName string, value driver.Value, dest any) error

// NewRows wraps source. Once source is closed, onEnd is called exactly once, with the error that
// ended the rows, or nil. Next and Close then report the error that onEnd returned.
func NewRows(source driver.Rows, onEnd func(error) error) *Rows {
	return &Rows{resultSet: &resultSet{columnInfo: readColumnInfo(source)}, source: source, onEnd: onEnd}
}

// valueOverhead is the approximate size in bytes of a row header or a value on the wire, not
// counting the contents of strings.
const valueOverhead = 12

func rowSize(row []driver.Value) int {
	size := valueOverhead * (1 + len(row))
	for _, value := range row {
		switch v := value.(type) {
		case []byte:
			size += len(v)
		case string:
			size += len(v)
		}
	}
	return size
}

// ReadAhead buffers about limit bytes of rows. If the whole result fits, ended is true, and err
// comes from the callback given to [NewRows].
func (r *Rows) ReadAhead(limit int) (ended bool, err error) {
	r.freeBytes = limit
	r.fill()
	return r.source == nil, r.err
}

func (r *Rows) fill() {
	var row []driver.Value
	for r.source != nil && r.freeBytes > 0 {
		set := r.resultSet
		if len(r.nextSets) > 0 {
			set = r.nextSets[len(r.nextSets)-1]
		}
		if len(row) != len(set.names) {
			row = make([]driver.Value, len(set.names))
		}
		if !r.gotRow(r.source.Next(row)) {
			continue
		}
		for i, value := range row {
			if b, ok := value.([]byte); ok {
				row[i] = bytes.Clone(b) // the driver reuses its buffer
			}
		}
		r.freeBytes -= rowSize(row)
		set.buffered.push(row)
	}
}

// Abort closes the rows early, passes err to the onEnd callback, and returns the callback's result.
func (r *Rows) Abort(err error) error {
	r.end(err)
	return r.err
}

// gotRow reports whether the driver's Next, which returned err, produced a row. If not, gotRow
// advances the driver to the next result set. After an error or the last set, it closes the rows.
func (r *Rows) gotRow(err error) bool {
	if err == nil {
		return true
	}
	if more, ok := r.source.(driver.RowsNextResultSet); ok && isEOF(err) && more.HasNextResultSet() {
		if err = more.NextResultSet(); err == nil {
			r.nextSets = append(r.nextSets, &resultSet{columnInfo: readColumnInfo(r.source)})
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

// streaming reports whether the current result set may have more rows to fetch from the driver.
func (r *Rows) streaming() bool { return r.source != nil && len(r.nextSets) == 0 }

func (r *Rows) errAtEnd() error { return cmp.Or(r.err, io.EOF) }

// Next implements driver.Rows.
func (r *Rows) Next(dest []driver.Value) error {
	if r.buffered.rows > 0 {
		row := r.buffered.pop(len(r.names))
		copy(dest, row)
		// Refill the buffer after every row, because a server may disconnect a client that stops
		// reading for too long.
		r.freeBytes += rowSize(row)
		clear(row) // so that the queue does not keep the values alive
		r.fill()
		return nil
	}
	if r.streaming() && r.gotRow(r.source.Next(dest)) {
		return nil
	}
	return r.errAtEnd()
}

// HasNextResultSet implements driver.RowsNextResultSet.
func (r *Rows) HasNextResultSet() bool { return len(r.nextSets) > 0 }

// NextResultSet implements driver.RowsNextResultSet.
func (r *Rows) NextResultSet() error {
	for skipped := make([]driver.Value, len(r.names)); r.buffered.rows > 0 || r.streaming(); {
		_ = r.Next(skipped) // an error stays in r.err
	}
	if len(r.nextSets) == 0 {
		return r.errAtEnd()
	}
	r.resultSet, r.nextSets = r.nextSets[0], r.nextSets[1:]
	return nil
}

// Close implements driver.Rows.
func (r *Rows) Close() error {
	r.end(nil)
	return r.err
}

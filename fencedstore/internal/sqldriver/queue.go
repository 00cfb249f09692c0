package sqldriver

import "database/sql/driver"

// chunkValues is the length at which a chunk of a rowQueue is full.
const chunkValues = 4096

// rowQueue stores the values of its rows back to back, because a slice for each row can take more
// memory than the values. It grows in chunks, so that a large queue is never copied.
type rowQueue struct {
	chunks [][]driver.Value
	rows   int
}

// push copies row to the end of the queue.
func (q *rowQueue) push(row []driver.Value) {
	if len(q.chunks) == 0 {
		q.chunks = append(q.chunks, nil) // not preallocated, because most results are small
	} else if last := q.chunks[len(q.chunks)-1]; len(last) >= chunkValues {
		q.chunks = append(q.chunks, make([]driver.Value, 0, len(last)))
	}
	last := &q.chunks[len(q.chunks)-1]
	*last = append(*last, row...)
	q.rows++
}

// pop removes the first row, which has width values.
func (q *rowQueue) pop(width int) []driver.Value {
	if len(q.chunks[0]) < width { // the first chunk is used up
		q.chunks[0] = nil
		q.chunks = q.chunks[1:]
	}
	row := q.chunks[0][:width]
	q.chunks[0] = q.chunks[0][width:]
	q.rows--
	return row
}

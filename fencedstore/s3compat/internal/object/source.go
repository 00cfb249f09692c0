package object

import (
	"bytes"
	"io"
)

// source reads a body piece by piece, and counts what it reads.
type source struct {
	r    io.Reader
	size int64
	end  bool
}

// fill appends to buf until it holds n bytes, or the body ends. It grows buf to at most n.
func (src *source) fill(buf []byte, n int) ([]byte, error) {
	for len(buf) < n && !src.end {
		if len(buf) == cap(buf) {
			buf = append(make([]byte, 0, min(n, max(4*cap(buf), bytes.MinRead))), buf...)
		}
		got, err := src.r.Read(buf[len(buf):min(cap(buf), n)])
		buf = buf[:len(buf)+got]
		src.size += int64(got)
		// Only a bare io.EOF ends the body. An error that wraps io.EOF comes from a body that broke.
		src.end = err == io.EOF
		if err != nil && !src.end {
			return buf, err
		}
	}
	return buf, nil
}

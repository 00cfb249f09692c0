package object

import (
	"bytes"
	"encoding/hex"
	"hash"
	"io"
	"sync"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// source reads a body piece by piece, and counts what it reads.
type source struct {
	r    io.Reader
	sum  hash.Hash
	size int64
	end  bool
}

// hashWhile adds the next piece to the checksum while send runs.
func (src *source) hashWhile(piece []byte, send func() error) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { src.sum.Write(piece) })
	return send()
}

// describe gives en the size and checksum of the whole body.
func (src *source) describe(en *register.Entry) {
	en.Size, en.SHA256 = src.size, hex.EncodeToString(src.sum.Sum(nil))
}

// take reads the next n bytes, or fewer at the end of the body.
func (src *source) take(n int64) ([]byte, error) {
	var buf bytes.Buffer
	err := src.fill(&buf, n)
	return buf.Bytes(), err
}

// fill reads into buf until it holds n bytes, or the body ends.
func (src *source) fill(buf *bytes.Buffer, n int64) error {
	missing := n - int64(buf.Len())
	if src.end || missing <= 0 {
		return nil
	}
	got, err := io.CopyN(buf, src.r, missing)
	src.size += got
	if err == io.EOF { //nolint:errorlint // what wraps it is the error of a body that broke
		src.end = true
		return nil
	}
	return err
}

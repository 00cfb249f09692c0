package object

import (
	"crypto/sha256"
	"encoding/hex"
	"hash"
	"io"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// verifier wraps a body, and checks its length and, if sum is not empty, its SHA-256. Read errors,
// such as a broken connection, are returned unchanged.
type verifier struct {
	body io.ReadCloser
	left int64
	sum  string
	hash hash.Hash
	err  error
}

func newVerifier(body io.ReadCloser, n int64, sum string) *verifier {
	return &verifier{body: body, left: n, sum: sum, hash: sha256.New()}
}

// Read implements [io.Reader]. It verifies the checksum before it returns the last bytes, because a
// caller that knows the length would not read on to see an error.
func (v *verifier) Read(p []byte) (int, error) {
	if v.err != nil {
		return 0, v.err
	}
	n, err := v.body.Read(p)
	v.left -= int64(n)
	if v.sum != "" {
		v.hash.Write(p[:n])
	}
	v.err = err
	switch {
	case v.left < 0:
		v.err = register.Corrupt("the data is longer than it was")
	case v.left > 0 && err == io.EOF: // not errors.Is: a wrapped io.EOF means a broken connection
		v.err = register.Corrupt("the data is shorter than it was")
	case v.left == 0 && v.sum != "" && hex.EncodeToString(v.hash.Sum(nil)) != v.sum:
		v.err = register.Corrupt("the checksum of the data does not match")
	default:
		return n, err
	}
	return 0, v.err
}

// Close implements [io.Closer].
func (v *verifier) Close() error { return v.body.Close() }

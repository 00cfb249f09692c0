package object

import (
	"crypto/sha256"
	"encoding/hex"
	"hash"
	"io"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// verifier passes a body on and checks its length and, when sum is not empty,
// its checksum. Other errors of the body, such as that of a connection that was
// cut, are passed on.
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

// Read implements [io.Reader]. The last bytes are handed out only when all are right: a
// caller that knows the length reads no further.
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
	case v.left > 0 && err == io.EOF: // what wraps it is the error of a body that broke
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

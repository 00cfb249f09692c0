package bucket

import (
	"context"
	"crypto/fips140"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"net/http"
	"sync"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/middleware"
)

// Payload is the body of a write. It is safe for concurrent use.
type Payload struct {
	Bytes []byte
	// SHA256 returns the checksum in hexadecimal. It is cached, because it is both used to sign the
	// request and stored for readers.
	SHA256 func() string
}

// NewPayload returns a Payload that hashes body only when the checksum is first needed.
func NewPayload(body []byte) Payload {
	return Payload{body, sync.OnceValue(func() string {
		sum := sha256.Sum256(body)
		return hex.EncodeToString(sum[:])
	})}
}

// withDigest calls write with a digest of p, so that the store can detect a damaged body. The
// digest is either an MD5, or a SHA-256 passed as an SDK option.
func (b *Bucket) withDigest(p Payload, write func(md5 *string, opts ...func(*s3.Options)) error) error {
	if !b.Traits.ChecksSignature.Load() {
		return write(b.contentMD5(p.Bytes))
	}
	err := write(nil, signWith(p.SHA256()))
	if status, _ := Status(err); status == http.StatusBadRequest && Classify(err) == Refused {
		// The bucket may require Content-MD5, as it does with Object Lock. Switch to MD5 and retry.
		b.Traits.ChecksSignature.Store(false)
		return &transientError{err}
	}
	return err
}

// signWith returns an SDK option that signs a request with sum as the body's SHA-256, and disables
// other checksums. By default, the SDK does not sign a body over TLS.
func signWith(sum string) func(*s3.Options) {
	set := middleware.InitializeMiddlewareFunc("fenced:PayloadHash",
		func(ctx context.Context, in middleware.InitializeInput, next middleware.InitializeHandler) (middleware.InitializeOutput, middleware.Metadata, error) {
			return next.HandleInitialize(v4.SetPayloadHash(ctx, sum), in)
		})
	return func(o *s3.Options) {
		o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
		o.APIOptions = append(o.APIOptions, func(stack *middleware.Stack) error { return stack.Initialize.Add(set, middleware.After) })
	}
}

// contentMD5 returns the Content-MD5 header for body. It returns nil for AWS's directory buckets,
// which do not support MD5 and get a CRC32 from the SDK instead.
func (b *Bucket) contentMD5(body []byte) *string {
	if b.IsDirectory() {
		return nil
	}
	var sum [md5.Size]byte
	fips140.WithoutEnforcement(func() { sum = md5.Sum(body) }) // not used for security
	return aws.String(base64.StdEncoding.EncodeToString(sum[:]))
}

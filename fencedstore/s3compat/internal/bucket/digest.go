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
	// SHA256 returns the checksum in hexadecimal. It is computed once, for readers and the store.
	SHA256 func() string
}

// NewPayload returns a Payload of body.
func NewPayload(body []byte) Payload {
	return Payload{body, sync.OnceValue(func() string {
		sum := sha256.Sum256(body)
		return hex.EncodeToString(sum[:])
	})}
}

// withDigest calls write with the digest by which the store refuses a damaged body: an MD5, or
// an option that signs the SHA-256.
func (b *Bucket) withDigest(p Payload, write func(md5 *string, opts ...func(*s3.Options)) error) error {
	if !b.Traits.ChecksSignature.Load() {
		return write(b.contentMD5(p.Bytes))
	}
	err := write(nil, signWith(p.SHA256()))
	if status, _ := Status(err); status == http.StatusBadRequest && Classify(err) == Refused {
		b.Traits.ChecksSignature.Store(false) // Object Lock, for one, demands an MD5
		return &transientError{err}
	}
	return err
}

// signWith makes sum the only digest of a request, also over TLS, where the SDK signs no body.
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

// contentMD5 returns a digest that every store knows, except AWS's directory buckets; those get
// a CRC32 from the SDK.
func (b *Bucket) contentMD5(body []byte) *string {
	if b.IsDirectory() {
		return nil
	}
	var sum [md5.Size]byte
	fips140.WithoutEnforcement(func() { sum = md5.Sum(body) }) // not used for security
	return aws.String(base64.StdEncoding.EncodeToString(sum[:]))
}

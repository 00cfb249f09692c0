package s3compat

import (
	"bytes"
	"context"
	"crypto/fips140"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"net/url"
	"reflect"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

// newObject returns a PUT of key with the headers that the options ask for, and no body.
func (s *Store) newObject(key string, meta map[string]string) *s3.PutObjectInput {
	return &s3.PutObjectInput{
		Bucket: &s.bucket, Key: &key, Metadata: meta, ACL: s.opts.ACL,
		ServerSideEncryption: s.opts.ServerSideEncryption,
		SSEKMSKeyId:          optional(s.opts.SSEKMSKeyID),
		BucketKeyEnabled:     optional(s.opts.BucketKeyEnabled),
	}
}

// newPut is newObject with a body and its digest.
func (s *Store) newPut(key string, meta map[string]string, body []byte) *s3.PutObjectInput {
	in := s.newObject(key, meta)
	in.Body, in.ContentMD5 = bytes.NewReader(body), s.contentMD5(body)
	return in
}

// optional is nil for the zero value, so that the SDK sends no header.
func optional[T comparable](v T) *T {
	var zero T
	if v == zero {
		return nil
	}
	return &v
}

// contentMD5 returns the digest by which a store refuses a damaged body. Every store knows it,
// except AWS's directory buckets; those get a CRC32 from the SDK.
func (s *Store) contentMD5(body []byte) *string {
	if s.directoryBucket() {
		return nil
	}
	var sum [md5.Size]byte
	fips140.WithoutEnforcement(func() { sum = md5.Sum(body) }) // not used for security
	return aws.String(base64.StdEncoding.EncodeToString(sum[:]))
}

// directoryBucket reports whether the bucket's name has a suffix that AWS reserves for
// directory buckets and their access points.
func (s *Store) directoryBucket() bool {
	return strings.HasSuffix(s.bucket, "--x-s3") || strings.HasSuffix(s.bucket, "--xa-s3")
}

// noRetries turns the SDK's retries off for a call.
func noRetries(o *s3.Options) { o.Retryer = aws.NopRetryer{} }

// tune turns off, for a call to an endpoint that is not AWS's own, the
// checksums that many of them do not understand. A directory bucket needs them.
func (s *Store) tune(o *s3.Options) {
	if s.directoryBucket() {
		o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenSupported
		return
	}
	if !foreign(s.endpoint(o)) {
		return
	}
	s.foreign.Store(true)
	o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
	o.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
}

// endpoint is where a call goes, nil when the SDK chooses among AWS's own. As in
// the SDK, a resolver that the user has set comes before BaseEndpoint.
func (s *Store) endpoint(o *s3.Options) *string {
	if old := o.EndpointResolver; old != nil { //nolint:staticcheck // deprecated, but the SDK obeys it
		how := o.EndpointOptions
		how.Logger = o.Logger
		if e, err := old.ResolveEndpoint(o.Region, how); err == nil {
			return &e.URL
		}
	}
	if o.EndpointResolverV2 == nil || reflect.TypeOf(o.EndpointResolverV2) == usualResolver {
		return o.BaseEndpoint
	}
	// Where this fails the call does, too.
	e, _ := o.EndpointResolverV2.ResolveEndpoint(context.Background(), s3.EndpointParameters{
		Bucket: &s.bucket, Region: &o.Region, Endpoint: o.BaseEndpoint, ForcePathStyle: &o.UsePathStyle,
	}.WithDefaults())
	return aws.String(e.URI.String())
}

// usualResolver is the type of the SDK's own resolver, which keeps to BaseEndpoint.
var usualResolver = reflect.TypeOf(s3.NewDefaultEndpointResolverV2())

func foreign(endpoint *string) bool {
	if endpoint == nil {
		return false
	}
	u, err := url.Parse(*endpoint)
	if err != nil {
		return true
	}
	host := u.Hostname()
	return !strings.HasSuffix(host, ".amazonaws.com") && !strings.HasSuffix(host, ".amazonaws.com.cn") && !strings.HasSuffix(host, ".amazonaws.eu")
}

// strong returns an ETag without its quotes, and refuses one that cannot be
// compared: weak or absent.
func strong(etag *string) (string, error) {
	bare := strings.Trim(aws.ToString(etag), `"`)
	if bare == "" || strings.HasPrefix(bare, "W/") {
		return "", fmt.Errorf("%w: an object has no strong ETag", ErrConditionsUnsupported)
	}
	return bare, nil
}

// quote writes an ETag the way the store wants it back.
func (s *Store) quote(etag string) string {
	if s.report.Unquoted {
		return etag
	}
	return `"` + etag + `"`
}

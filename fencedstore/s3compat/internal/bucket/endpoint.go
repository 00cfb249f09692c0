package bucket

import (
	"context"
	"net/url"
	"reflect"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

// configureChecksums is an SDK option that disables optional checksums for endpoints outside AWS,
// because many of those do not support them. It enables request checksums for a directory bucket,
// which needs them.
func (b *Bucket) configureChecksums(o *s3.Options) {
	if b.IsDirectory() {
		o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenSupported
		return
	}
	if !isForeign(b.endpoint(o)) {
		return
	}
	b.foreign.Store(true)
	o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
	o.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
}

// endpoint returns the URL that a request goes to, or nil if the SDK picks an AWS endpoint. As in
// the SDK, a user's resolver takes precedence over BaseEndpoint.
func (b *Bucket) endpoint(o *s3.Options) *string {
	if old := o.EndpointResolver; old != nil { //nolint:staticcheck // deprecated, but the SDK obeys it
		how := o.EndpointOptions
		how.Logger = o.Logger
		if e, err := old.ResolveEndpoint(o.Region, how); err == nil {
			return &e.URL
		}
	}
	if o.EndpointResolverV2 == nil || reflect.TypeOf(o.EndpointResolverV2) == defaultResolverType {
		return o.BaseEndpoint
	}
	// The error can be ignored: the request itself will fail in the same way.
	e, _ := o.EndpointResolverV2.ResolveEndpoint(context.Background(), s3.EndpointParameters{
		Bucket: &b.Name, Region: &o.Region, Endpoint: o.BaseEndpoint, ForcePathStyle: &o.UsePathStyle,
	}.WithDefaults())
	return aws.String(e.URI.String())
}

// defaultResolverType is the type of the SDK's default endpoint resolver, which obeys BaseEndpoint.
var defaultResolverType = reflect.TypeOf(s3.NewDefaultEndpointResolverV2())

func isForeign(endpoint *string) bool {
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

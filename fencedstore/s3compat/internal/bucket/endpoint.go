package bucket

import (
	"context"
	"net/url"
	"reflect"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

// configureChecksums turns off, for a call to an endpoint that is not AWS's own, the
// checksums that many of them do not understand. A directory bucket needs them.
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

// endpoint is where a call goes, nil when the SDK chooses among AWS's own. As in
// the SDK, a resolver that the user has set comes before BaseEndpoint.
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
	// Where this fails the call does, too.
	e, _ := o.EndpointResolverV2.ResolveEndpoint(context.Background(), s3.EndpointParameters{
		Bucket: &b.Name, Region: &o.Region, Endpoint: o.BaseEndpoint, ForcePathStyle: &o.UsePathStyle,
	}.WithDefaults())
	return aws.String(e.URI.String())
}

// defaultResolverType is the type of the SDK's own resolver, which keeps to BaseEndpoint.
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

package bucket_test

import (
	"context"
	"net/url"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	smithyendpoints "github.com/aws/smithy-go/endpoints"

	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

// source mocks an SDK config source, such as the environment, that sets an endpoint.
type source string

func (s source) GetServiceBaseEndpoint(context.Context, string) (endpoint string, found bool, err error) {
	return string(s), true, nil
}

type resolver string

func (r resolver) ResolveEndpoint(_ context.Context, params s3.EndpointParameters) (smithyendpoints.Endpoint, error) {
	u, err := url.Parse(string(r) + "/" + *params.Bucket)
	if err != nil {
		return smithyendpoints.Endpoint{}, err
	}
	return smithyendpoints.Endpoint{URI: *u}, nil
}

// loaded returns a config with the SDK's default checksum settings.
func loaded() aws.Config {
	return aws.Config{
		Region: "us-east-1",
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: "any", SecretAccessKey: "any"}, nil
		}),
		RequestChecksumCalculation: aws.RequestChecksumCalculationWhenSupported,
		ResponseChecksumValidation: aws.ResponseChecksumValidationWhenSupported,
	}
}

// clients returns an S3 client for each way of configuring the endpoint.
func clients(endpoint string) map[string]*s3.Client {
	sourced := loaded()
	sourced.ConfigSources = []any{source(endpoint)}
	with := func(cfg aws.Config, set func(o *s3.Options)) *s3.Client {
		return s3.NewFromConfig(cfg, set, func(o *s3.Options) { o.UsePathStyle = true })
	}
	old := s3.EndpointResolverFromURL(endpoint, func(e *aws.Endpoint) { e.SigningRegion = "us-east-1" }) //nolint:staticcheck // deprecated, and in use
	return map[string]*s3.Client{
		"option":       with(loaded(), func(o *s3.Options) { o.BaseEndpoint = &endpoint }),
		"source":       with(sourced, func(*s3.Options) {}),
		"resolver":     with(loaded(), s3.WithEndpointResolverV2(resolver(endpoint))),
		"old resolver": with(loaded(), s3.WithEndpointResolver(old)), //nolint:staticcheck // as above
	}
}

// The SDK's default checksums break some S3-compatible servers, so they stay on only for AWS.
func TestChecksumsAreLeftToAWS(t *testing.T) {
	t.Parallel()
	want := func(what string, client *s3.Client, plain bool) {
		t.Helper()
		o := client.Options()
		bucket.Tune("b", &o)
		request := o.RequestChecksumCalculation == aws.RequestChecksumCalculationWhenRequired
		response := o.ResponseChecksumValidation == aws.ResponseChecksumValidationWhenRequired
		if request != plain || response != plain {
			t.Errorf("%s: plain is %t for requests and %t for responses, want %t", what, request, response, plain)
		}
	}
	want("no endpoint", s3.NewFromConfig(loaded()), false)
	for endpoint, plain := range map[string]bool{
		"https://s3.eu-central-1.amazonaws.com":                    false,
		"https://bucket.vpce-1.s3.eu-central-1.vpce.amazonaws.com": false,
		"https://s3.cn-north-1.amazonaws.com.cn":                   false,
		"https://s3.eusc-de-east-1.amazonaws.eu":                   false,
		"http://127.0.0.1:7070":                                    true,
		"https://amazonaws.com.example.org":                        true,
		"https://account.r2.cloudflarestorage.com":                 true,
		"::": true,
	} {
		for way, client := range clients(endpoint) {
			want(endpoint+" by "+way, client, plain)
		}
	}
}

func TestNoChecksumsAreSentElsewhere(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	p := s3test.NewProxy(t, srv.URL)
	for way, client := range clients(p.URL) {
		s, err := s3compat.Open(t.Context(), client, srv.Bucket, &s3compat.Options{Prefix: s3test.FreshPrefix()})
		if err != nil {
			t.Fatalf("%s: %v", way, err)
		}
		s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
		s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", s3test.Pattern(20_000))
		s3test.WantValue(t, s, "k", s3test.Pattern(20_000))
		if !s.Report().PlainChecksums {
			t.Errorf("%s: the report says that this is AWS", way)
		}
		for _, r := range p.Take() {
			s3test.WantPlain(t, way, r)
		}
	}
}

// Package s3test has the servers, faulty proxies and checks that the tests of s3compat share.
package s3test

import (
	"bytes"
	"context"
	"crypto/rand"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/internal/testenv"
)

// Two holders that differ.
const (
	Alice = "a11ce00000000000000000000000a11c"
	Bob   = "b0b0000000000000000000000000b0b0"
)

// Resource is the resource of most tests.
const Resource = "invoices"

// By is a fence of Resource.
func By(holder string, id int64) fencedstore.Fence {
	return fencedstore.Fence{Resource: Resource, ID: id, Holder: holder}
}

// Server is where tests find a bucket.
type Server struct{ URL, Bucket, Access, Secret string }

// Via is the same server through a proxy of the test's own.
func (srv Server) Via(url string) Server {
	srv.URL = url
	return srv
}

// Client is an SDK client as users make it, for an endpoint that is not AWS's.
func (srv Server) Client() *s3.Client {
	return s3.New(s3.Options{
		BaseEndpoint: aws.String(srv.URL),
		Region:       "us-east-1",
		UsePathStyle: true,
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: srv.Access, SecretAccessKey: srv.Secret}, nil
		}),
	})
}

// NewFake starts an S3 server in this process, with an empty bucket.
func NewFake(tb testing.TB) Server {
	tb.Helper()
	const bucket = "tests"
	backend := s3mem.New()
	if err := backend.CreateBucket(bucket); err != nil {
		tb.Fatal(err)
	}
	quiet := gofakes3.WithLogger(gofakes3.StdLog(log.New(io.Discard, "", 0)))
	anyTime := gofakes3.WithTimeSkewLimit(0) // tests set clocks
	srv := httptest.NewUnstartedServer(gofakes3.New(backend, quiet, anyTime).Server())
	srv.Config.ErrorLog = log.New(io.Discard, "", 0)
	srv.Start()
	tb.Cleanup(srv.Close)
	return Server{srv.URL, bucket, "any", "any"}
}

// NewGateways starts a real server with two front ends to one store. A server
// that was given by URL has one, and is both.
func NewGateways(tb testing.TB) (one, two Server) {
	tb.Helper()
	a := testenv.NewS3(tb)
	one = Server{a.DirectURL(), a.Bucket, a.AccessKey, a.SecretKey}
	if a.Given() {
		return one, one
	}
	return one, one.Via(a.Gateway(tb).DirectURL())
}

// Open opens a Store on a server.
func Open(tb testing.TB, srv Server, opts *s3compat.Options) *s3compat.Store {
	tb.Helper()
	s, err := s3compat.Open(tb.Context(), srv.Client(), srv.Bucket, opts)
	if err != nil {
		tb.Fatal(err)
	}
	return s
}

// Within is how long a test waits for what should come at once.
const Within = 20 * time.Second

// Briefly is the SettleTimeout of tests in which a write cannot be settled: long enough
// for a busy machine to have sent it.
const Briefly = 500 * time.Millisecond

// FreshPrefix keeps the tests on one server apart.
func FreshPrefix() string { return "t-" + rand.Text() }

// Download reads an object without the library.
func Download(tb testing.TB, srv Server, key string) []byte {
	tb.Helper()
	out, err := srv.Client().GetObject(tb.Context(), &s3.GetObjectInput{Bucket: &srv.Bucket, Key: &key})
	if err != nil {
		tb.Fatal(err)
	}
	defer func() { _ = out.Body.Close() }()
	b, err := io.ReadAll(out.Body)
	if err != nil {
		tb.Fatal(err)
	}
	return b
}

// BothServers runs a test on the fake and on a real server.
func BothServers(t *testing.T, test func(t *testing.T, srv Server)) {
	t.Helper()
	t.Run("fake", func(t *testing.T) {
		t.Parallel()
		test(t, NewFake(t))
	})
	t.Run("gateway", func(t *testing.T) {
		t.Parallel()
		one, _ := NewGateways(t)
		test(t, one)
	})
}

// Patient is for tests whose proxy never keeps a request waiting.
var Patient = &s3compat.Options{SettleTimeout: Within}

// Objects lists what a server holds.
func Objects(t *testing.T, srv Server, prefix string) []string {
	t.Helper()
	out, err := srv.Client().ListObjectsV2(t.Context(), &s3.ListObjectsV2Input{Bucket: &srv.Bucket, Prefix: &prefix})
	if err != nil {
		t.Fatal(err)
	}
	var keys []string
	for _, o := range out.Contents {
		keys = append(keys, *o.Key)
	}
	return keys
}

// Clone copies options.
func Clone(o *s3compat.Options) *s3compat.Options { c := *o; return &c }

// Wired is a Store on a fake behind a proxy that has seen nothing yet.
func Wired(t *testing.T, opts *s3compat.Options) (*s3compat.Store, *Proxy, Server) {
	t.Helper()
	srv := NewFake(t)
	p := NewProxy(t, srv.URL)
	if opts == nil {
		opts = new(s3compat.Options)
	}
	opts.Prefix = "p"
	s := Open(t, srv.Via(p.URL), opts)
	p.Take()
	return s, p, srv
}

// ETagOf asks a fake for the ETag of an object.
func ETagOf(t *testing.T, srv Server, key string) string {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodHead, srv.URL+"/"+srv.Bucket+"/"+key, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	return resp.Header.Get("ETag")
}

// Overwrite writes an object without the library.
func Overwrite(tb testing.TB, srv Server, key string, body []byte) {
	tb.Helper()
	Remove(tb, srv, key) // the fake would keep the old metadata
	if _, err := srv.Client().PutObject(tb.Context(), &s3.PutObjectInput{Bucket: &srv.Bucket, Key: &key, Body: bytes.NewReader(body)}); err != nil {
		tb.Fatal(err)
	}
}

// Remove deletes an object without the library.
func Remove(tb testing.TB, srv Server, key string) {
	tb.Helper()
	if _, err := srv.Client().DeleteObject(tb.Context(), &s3.DeleteObjectInput{Bucket: &srv.Bucket, Key: &key}); err != nil {
		tb.Fatal(err)
	}
}

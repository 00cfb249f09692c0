package droppedcontext_test

import (
	"context"
	"regexp"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/internal/testenv"
)

func openBucket(t *testing.T) *s3compat.Store {
	t.Helper()
	server := testenv.NewS3(t)
	credentials := aws.Credentials{AccessKeyID: server.AccessKey, SecretAccessKey: server.SecretKey}
	client := s3.New(s3.Options{
		BaseEndpoint: aws.String(server.DirectURL()),
		Region:       "us-east-1",
		UsePathStyle: true,
		Credentials:  aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) { return credentials, nil }),
	})
	return must(s3compat.Open(t.Context(), client, server.Bucket, nil))(t)
}

func TestBarePoolIsReportedBesideS3(t *testing.T) {
	t.Parallel()
	s := newPostgresService(t)
	bucket := openBucket(t)
	both := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{s.store, bucket}}
	onlyS3 := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{bucket}}
	run := func(name string, opts *fencedlock.AcquireOptions, query func(context.Context) error) error {
		return s.locker.Do(t.Context(), name, opts, func(ctx context.Context, f fencedstore.Fence) error {
			want(t, bucket.Publish(ctx, f, name, strings.NewReader("report"), nil), nil)
			return query(ctx)
		})
	}

	want(t, run("correct", both, s.write), nil)
	want(t, run("no-SQL", onlyS3, func(context.Context) error { return nil }), nil)
	want(t, run("wrong-remedy", onlyS3, s.write), fencedstore.ErrNotClaimed)
	s.wantNoWarning(t)

	want(t, run("bare", both, func(ctx context.Context) error {
		_, err := s.pool.Exec(ctx, writeHash)
		return err
	}), nil)
	warning := regexp.MustCompile("the lock guarded no write: .*SQL.*not wrapped.*leave the database out.*resource=bare")
	if got := s.log.warnings(); len(got) != 1 || !warning.MatchString(got[0]) {
		t.Errorf("got %q, want one warning about SQL, with both remedies", got)
	}
}

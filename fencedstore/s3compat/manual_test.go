package s3compat_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

func newLocker(ctx context.Context, rdb *redis.Client, client *s3.Client) (*fencedlock.Locker, *s3compat.Store, error) {
	store, err := s3compat.Open(ctx, client, "charts", nil)
	if err != nil {
		return nil, nil, err
	}
	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
	return locker, store, err
}

func addChart(ctx context.Context, locker *fencedlock.Locker, store *s3compat.Store, client *s3.Client, line string) error {
	return locker.Do(ctx, "chart-index", nil, func(ctx context.Context, f fencedstore.Fence) error {
		old, err := client.GetObject(ctx, &s3.GetObjectInput{Bucket: aws.String("charts"), Key: aws.String("index.yaml")})
		if err != nil {
			return err
		}
		defer func() { _ = old.Body.Close() }()
		index := io.MultiReader(old.Body, strings.NewReader(line))
		return store.Publish(ctx, f, "index.yaml", index, &s3compat.PublishOptions{ContentType: "application/yaml"})
	})
}

func TestFirstSampleOfTheManual(t *testing.T) {
	t.Parallel()
	srv, ctx := s3test.NewFake(t), t.Context()
	srv.Bucket = "charts"
	client := srv.Client()
	if _, err := client.CreateBucket(ctx, &s3.CreateBucketInput{Bucket: &srv.Bucket}); err != nil {
		t.Fatal(err)
	}
	s3test.Overwrite(t, srv, "index.yaml", []byte("- a\n"))
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).Addr()})
	defer func() { _ = rdb.Close() }()
	locker, store, err := newLocker(ctx, rdb, client)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = locker.Close() }()
	s3test.WantErr(t, "add", addChart(ctx, locker, store, client, "- b\n"), nil)
	if got := string(s3test.Download(t, srv, "index.yaml")); got != "- a\n- b\n" {
		t.Errorf("got %q, want both lines", got)
	}
}

func closeMonth(ctx context.Context, store *s3compat.Store, f fencedstore.Fence, total io.Reader) error {
	err := store.Update(ctx, f, func(b *s3compat.Batch) error { // both changes, or neither
		return errors.Join(
			b.Put(ctx, "total.csv", total, &s3compat.PutOptions{ContentType: "text/csv"}),
			b.Delete("draft.csv"),
		)
	})
	if err != nil {
		return err
	}
	_, err = store.GC(ctx, f) // removes what earlier runs replaced
	return err
}

func readTotal(ctx context.Context, store *s3compat.Store) ([]byte, error) {
	o, err := store.Get(ctx, "billing/2026-12", "total.csv", nil)
	if err != nil {
		return nil, err
	}
	defer func() { _ = o.Body.Close() }()
	return io.ReadAll(o.Body)
}

func TestSamplesOfTheManual(t *testing.T) {
	t.Parallel()
	srv, ctx := s3test.NewFake(t), t.Context()
	store, err := s3compat.Open(ctx, srv.Client(), srv.Bucket, &s3compat.Options{Presigner: s3.NewPresignClient(srv.Client())})
	if err != nil {
		t.Fatal(err)
	}
	f := fencedstore.Fence{Resource: "billing/2026-12", ID: 1, Holder: s3test.Alice}
	s3test.Claim(t, store, f)
	s3test.WantErr(t, "write", closeMonth(ctx, store, f, strings.NewReader("100")), nil)
	if got, err := readTotal(ctx, store); err != nil || string(got) != "100" {
		t.Errorf("got %q, %v, want 100", got, err)
	}
	d, err := store.PresignGet(ctx, f.Resource, "total.csv", time.Minute, nil)
	s3test.WantErr(t, "presign", err, nil)
	fetch(t, d, []byte("100"))
}

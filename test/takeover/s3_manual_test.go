package takeover_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/internal/testenv"
)

func openCharts(ctx context.Context, rdb *redis.Client, client *s3.Client) (*fencedlock.Locker, *s3compat.Store, error) {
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

func closeMonth(ctx context.Context, locker *fencedlock.Locker, store *s3compat.Store, total []byte) error {
	return locker.Do(ctx, "billing", nil, func(ctx context.Context, f fencedstore.Fence) error {
		err := store.Update(ctx, f, func(b *s3compat.Batch) error { // both changes, or neither
			return errors.Join(
				b.Put(ctx, "total.csv", bytes.NewReader(total), &s3compat.PutOptions{ContentType: "text/csv"}),
				b.Delete("draft.csv"),
			)
		})
		if err != nil {
			return err
		}
		_, err = store.GC(ctx, f) // deletes the values that earlier runs have replaced
		return err
	})
}

func readTotal(ctx context.Context, store *s3compat.Store) ([]byte, error) {
	snapshot, err := store.FS(ctx, "billing") // all keys of the resource, as of now
	if err != nil {
		return nil, err
	}
	return fs.ReadFile(snapshot, "total.csv")
}

func TestFirstSamplesOfTheS3Page(t *testing.T) {
	t.Parallel()
	server, ctx := testenv.NewS3(t), t.Context()
	if server.Given() {
		t.Skip("the samples need a bucket of their own")
	}
	x := index{URL: server.DirectURL(), Bucket: "charts", AccessKey: server.AccessKey, SecretKey: server.SecretKey, Key: "index.yaml"}
	client := x.client(http.DefaultTransport)
	_, err := client.CreateBucket(ctx, &s3.CreateBucketInput{Bucket: &x.Bucket})
	must(t, err)
	must(t, x.put(ctx, client, []byte(`["a",`)))
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).Addr()})
	defer func() { _ = rdb.Close() }()
	locker, store, err := openCharts(ctx, rdb, client)
	must(t, err)
	defer func() { _ = locker.Close() }()
	must(t, addChart(ctx, locker, store, client, `"b"]`))
	if got, err := x.read(ctx, client); err != nil || strings.Join(got, "") != "ab" {
		t.Errorf("got %q, %v, want the old bytes and the new ones", got, err)
	}
	must(t, closeMonth(ctx, locker, store, []byte("100")))
	if got, err := readTotal(ctx, store); err != nil || string(got) != "100" {
		t.Errorf("got the total %q, %v, want 100", got, err)
	}
}

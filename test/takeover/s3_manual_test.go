package takeover_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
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
	locker, err := fencedlock.New(rdb, nil) // without the S3 store
	return locker, store, err
}

func addChart(ctx context.Context, locker *fencedlock.Locker, store *s3compat.Store, client *s3.Client, line string) error {
	opts := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{store}} // add the job's other stores
	return locker.Do(ctx, "chart-index", opts, func(ctx context.Context, f fencedstore.Fence) error {
		var index []byte
		old, err := client.GetObject(ctx, &s3.GetObjectInput{Bucket: aws.String("charts"), Key: aws.String("index.yaml")})
		if err == nil {
			defer func() { _ = old.Body.Close() }()
			index, err = io.ReadAll(old.Body)
		}
		_, isFirstRun := errors.AsType[*types.NoSuchKey](err)
		if err != nil && !isFirstRun {
			return err
		}
		if strings.Contains("\n"+string(index), "\n"+line) { // matches a whole line, because line ends in "\n"
			return nil // an earlier attempt has added the line
		}
		index = append(index, line...)
		return store.Publish(ctx, f, "index.yaml", bytes.NewReader(index), &s3compat.PublishOptions{ContentType: "application/yaml"})
	})
}

func closeMonth(ctx context.Context, locker *fencedlock.Locker, store *s3compat.Store) error {
	opts := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{store}}
	return locker.Do(ctx, "billing", opts, func(ctx context.Context, f fencedstore.Fence) error {
		total, draft, err := readBooks(ctx, store) // inside the lock, so that the draft cannot grow meanwhile
		if err != nil {
			return err
		}
		total = append(total, draft...)
		err = store.Update(ctx, f, func(b *s3compat.Batch) error { // both changes, or neither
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

func readBooks(ctx context.Context, store *s3compat.Store) (total, draft []byte, err error) {
	snapshot, err := store.FS(ctx, "billing") // all keys of the resource, as of now
	if err != nil {
		return nil, nil, err
	}
	total, err = fs.ReadFile(snapshot, "total.csv")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, err
	}
	draft, err = fs.ReadFile(snapshot, "draft.csv")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, err
	}
	return total, draft, nil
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
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).Addr()})
	defer func() { _ = rdb.Close() }()
	locker, store, err := openCharts(ctx, rdb, client)
	must(t, err)
	defer func() { _ = locker.Close() }()
	must(t, addChart(ctx, locker, store, client, `["first"]`+"\n")) // there is no index yet
	if got, err := x.read(ctx, client); err != nil || strings.Join(got, "") != "first" {
		t.Errorf("got %q, %v, want a new index", got, err)
	}
	must(t, x.put(ctx, client, []byte(`["a",`+"\n"))) // an index that Publish has not written

	for range 2 { // the second call is a retry
		must(t, addChart(ctx, locker, store, client, `"b"]`+"\n"))
	}
	if got, err := x.read(ctx, client); err != nil || strings.Join(got, "") != "ab" {
		t.Errorf("got %q, %v, want the old bytes and the new ones", got, err)
	}
	wantEachLineClosedOnce(t, locker, store)
}

func TestS3OutageFailsOnlyTheJobsThatListTheStore(t *testing.T) {
	t.Parallel()
	server, ctx := testenv.NewS3(t), t.Context()
	if server.Given() {
		t.Skip("the samples need a bucket of their own")
	}
	x := index{URL: server.URL(), Bucket: "charts", AccessKey: server.AccessKey, SecretKey: server.SecretKey}
	client := x.client(http.DefaultTransport)
	_, err := client.CreateBucket(ctx, &s3.CreateBucketInput{Bucket: &x.Bucket})
	must(t, err)
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).Addr()})
	defer func() { _ = rdb.Close() }()
	locker, store, err := openCharts(ctx, rdb, client)
	must(t, err)
	defer func() { _ = locker.Close() }()
	lockerWithS3, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
	must(t, err)
	defer func() { _ = lockerWithS3.Close() }()
	jobWithoutS3 := func(context.Context, fencedstore.Fence) error { return nil }
	must(t, lockerWithS3.Do(ctx, "mail", nil, jobWithoutS3))

	server.Proxy.Refuse()
	must(t, locker.Do(ctx, "mail", nil, jobWithoutS3))
	brief, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if err := lockerWithS3.Do(brief, "mail", nil, jobWithoutS3); err == nil {
		t.Error("a Locker with the S3 store ran a job while S3 was down")
	}
}

// wantEachLineClosedOnce appends lines to draft.csv, while concurrent calls of closeMonth move them
// to total.csv. Each line must end up there exactly once.
func wantEachLineClosedOnce(t *testing.T, locker *fencedlock.Locker, store *s3compat.Store) {
	t.Helper()
	var closers sync.WaitGroup
	defer closers.Wait()
	opts := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{store}}
	for line := range 3 {
		must(t, locker.Do(t.Context(), "billing", opts, func(ctx context.Context, f fencedstore.Fence) error {
			for range 2 {
				closers.Go(func() {
					if err := closeMonth(t.Context(), locker, store); err != nil {
						t.Error(err)
					}
				})
			}
			_, draft, err := readBooks(ctx, store)
			if err != nil {
				return err
			}
			return store.Put(ctx, f, "draft.csv", bytes.NewReader(fmt.Appendln(draft, line)), nil)
		}))
	}
	closers.Wait()
	total, draft, err := readBooks(t.Context(), store)
	must(t, err)
	if string(total) != "0\n1\n2\n" || len(draft) > 0 {
		t.Errorf("got the total %q and the draft %q, want the lines 0 to 2 and no draft", total, draft)
	}
}

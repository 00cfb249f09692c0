package manual_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/internal/testenv"
)

// This file has the README's samples of Elect and Publish.

func leadAndSettle(ctx context.Context, locker *fencedlock.Locker, settle func(context.Context, fencedstore.Fence) error) error {
	return locker.Elect(ctx, "scheduler", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		for ctx.Err() == nil {
			task, cancel := context.WithTimeout(ctx, time.Minute)
			if err := locker.Do(task, "account/7", nil, settle); err != nil {
				slog.ErrorContext(ctx, "settling has failed", "err", err)
			}
			cancel()
			time.Sleep(time.Second) //nolint:forbidigo // the sample pauses between two tasks
		}
		return nil
	})
}

func publishReport(ctx context.Context, locker *fencedlock.Locker, store fencedstore.Claimer, bucket *s3compat.Store, export func(context.Context) ([]byte, error)) error {
	opts := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{store, bucket}}
	return locker.Do(ctx, "report", opts, func(ctx context.Context, f fencedstore.Fence) error {
		csv, err := export(ctx)
		if err != nil {
			return err
		}
		return bucket.Publish(ctx, f, "report.csv", bytes.NewReader(csv), nil)
	})
}

func TestLeaderExcludesHandlersAndOutlivesAFailedTask(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	tasks := 0
	must(t, leadAndSettle(ctx, b.locker, func(ctx context.Context, _ fencedstore.Fence) error {
		tasks++
		if tasks == 1 {
			return errors.New("a bad item")
		}
		defer stop()
		err := b.locker.TryDo(t.Context(), "account/7", nil, func(context.Context, fencedstore.Fence) error { return nil })
		if !errors.Is(err, fencedlock.ErrHeld) {
			t.Errorf("a handler got %v, want ErrHeld", err)
		}
		_, err = b.db.ExecContext(ctx, payOne)
		return err
	}))
	b.wantBalances(t, "99 100")
}

func TestOvertakenReportIsNotPublished(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	server := testenv.NewS3(t)
	credentials := aws.Credentials{AccessKeyID: server.AccessKey, SecretAccessKey: server.SecretKey}
	client := s3.New(s3.Options{
		BaseEndpoint: aws.String(server.DirectURL()),
		Region:       "us-east-1",
		UsePathStyle: true,
		Credentials:  aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) { return credentials, nil }),
	})
	bucket, err := s3compat.Open(t.Context(), client, server.Bucket, nil)
	must(t, err)
	must(t, publishReport(t.Context(), b.locker, b.store, bucket, func(context.Context) ([]byte, error) { return []byte("first"), nil }))

	err = publishReport(t.Context(), b.locker, b.store, bucket, func(ctx context.Context) ([]byte, error) {
		own, _ := fencedstore.FromContext(ctx)
		successor := fencedstore.Fence{Resource: own.Resource, ID: own.ID + 1, Holder: fencedstore.NewHolder()}
		return []byte("late"), bucket.Claim(t.Context(), successor)
	})
	if !errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("got %v, want ErrStale", err)
	}
	object, err := client.GetObject(t.Context(), &s3.GetObjectInput{Bucket: aws.String(server.Bucket), Key: aws.String("report.csv")})
	must(t, err)
	defer func() { _ = object.Body.Close() }()
	content, err := io.ReadAll(object.Body)
	must(t, err)
	if string(content) != "first" {
		t.Errorf("got the report %q, want the first", content)
	}
}

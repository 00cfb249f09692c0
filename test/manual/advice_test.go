package manual_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/internal/testenv"
)

// This file has a job with two stores, and the advice of docs/internals/rare-locks.md for a leader with items.

func leadAndSettle(ctx context.Context, locker *fencedlock.Locker, accounts []string, settle func(context.Context, fencedstore.Fence) error) error {
	var due []string // outlives a term, so that an account that ends each term starves no other
	return locker.Elect(ctx, "scheduler", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		for ctx.Err() == nil {
			if len(due) == 0 {
				time.Sleep(time.Second) //nolint:forbidigo // the sample pauses between two rounds
				due = accounts
				continue
			}
			account := due[0]
			due = due[1:]
			task, cancel := context.WithTimeout(ctx, time.Minute)
			if err := locker.Do(task, account, nil, settle); err != nil {
				slog.ErrorContext(ctx, "settling has failed", "account", account, "err", err) // returning it would resign
			}
			cancel()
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
	must(t, leadAndSettle(ctx, b.locker, []string{"account/7"}, func(ctx context.Context, _ fencedstore.Fence) error {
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

func TestLeaderGoesOnBehindAnAccountThatEndsEachTerm(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	accounts := []string{"account/1", "account/silent", "account/3"}
	want := append(slices.Clone(accounts), "account/1")
	var visited []string
	must(t, leadAndSettle(ctx, locktest.Start(t).Locker(t, nil), accounts, func(ctx context.Context, f fencedstore.Fence) error {
		visited = append(visited, f.Resource)
		if len(visited) == len(want) {
			stop()
			return nil
		}
		if f.Resource == "account/silent" {
			return fencedstore.ReportWrite(ctx, &fencedstore.UnknownOutcomeError{Op: "write", Fence: f})
		}
		return nil
	}))
	if !slices.Equal(visited, want) {
		t.Errorf("the leader has visited %v, want %v", visited, want)
	}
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

package s3compat_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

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

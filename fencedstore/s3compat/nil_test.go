package s3compat_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

func TestNilContextAndFunctionAreRefused(t *testing.T) {
	t.Parallel()
	fake := s3test.NewFake(t)
	s, f := s3test.Open(t, fake, nil), s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, f)
	before := version(t, s)
	var none context.Context
	work := func(*s3compat.Batch) error { t.Error("the work was done"); return nil }
	body := func() *strings.Reader { return strings.NewReader("v") }
	for name, err := range map[string]error{
		"Open":          s3test.Second(s3compat.Open(none, fake.Client(), fake.Bucket, nil)),
		"Claim":         s.Claim(none, f),
		"Put":           s.Put(none, f, "k", body(), nil),
		"Publish":       s.Publish(none, f, "k", body(), nil),
		"Delete":        s.Delete(none, f, "k"),
		"Copy":          s.Copy(none, f, "k", "l"),
		"Update":        s.Update(none, f, work),
		"Batch.Put":     s.Update(t.Context(), f, func(b *s3compat.Batch) error { return b.Put(none, "k", body(), nil) }),
		"Get":           s3test.Second(s.Get(none, f.Resource, "k", nil)),
		"Head":          s3test.Second(s.Head(none, f.Resource, "k")),
		"List":          s3test.Second(s.List(none, f.Resource, "")),
		"FS":            s3test.Second(s.FS(none, f.Resource)),
		"Resources":     s3test.Second(s.Resources(none, "")),
		"GC":            s3test.Second(s.GC(none, f)),
		"PreviewRepair": s3test.Second(s.PreviewRepair(none, f.Resource)),
		"PresignPut":    s3test.Second(s.PresignPut(none, f, time.Minute)),
		"CommitUpload":  s.CommitUpload(none, f, "k", "name", nil),
	} {
		var option *fencedstore.ArgumentError
		if !errors.As(err, &option) || option.Name != "ctx" {
			t.Errorf("%s: got %v, want an ArgumentError for ctx", name, err)
		}
	}
	var option *fencedstore.ArgumentError
	if err := s.Update(t.Context(), f, nil); !errors.As(err, &option) || option.Name != "fn" {
		t.Errorf("Update without a function: got %v, want an ArgumentError for fn", err)
	}
	if after := version(t, s); after != before {
		t.Errorf("the register went from %s to %s", before, after)
	}
}

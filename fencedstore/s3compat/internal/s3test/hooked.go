package s3test

import (
	"context"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore/s3compat"
)

// Hooked is a client whose calls a test goes between.
type Hooked struct {
	*s3.Client

	Put  func(in *s3.PutObjectInput) (after func(error) error) // either may be nil
	Head func()                                                // after a HEAD
}

// OpenHooked opens a Store whose hooks are still to be set.
func OpenHooked(t *testing.T, srv Server, opts *s3compat.Options) (*s3compat.Store, *Hooked) {
	t.Helper()
	h := &Hooked{Client: srv.Client()}
	s, err := s3compat.Open(t.Context(), h, srv.Bucket, opts)
	if err != nil {
		t.Fatal(err)
	}
	return s, h
}

// PutObject implements [s3compat.API].
func (h *Hooked) PutObject(ctx context.Context, in *s3.PutObjectInput, opts ...func(*s3.Options)) (*s3.PutObjectOutput, error) {
	var after func(error) error
	if h.Put != nil && strings.HasSuffix(*in.Key, "/register") {
		after = h.Put(in)
	}
	out, err := h.Client.PutObject(ctx, in, opts...)
	if after == nil {
		return out, err
	}
	if err = after(err); err != nil {
		return nil, err
	}
	return out, nil
}

// HeadObject implements [s3compat.API].
func (h *Hooked) HeadObject(ctx context.Context, in *s3.HeadObjectInput, opts ...func(*s3.Options)) (*s3.HeadObjectOutput, error) {
	out, err := h.Client.HeadObject(ctx, in, opts...)
	if h.Head != nil {
		h.Head()
	}
	return out, err
}

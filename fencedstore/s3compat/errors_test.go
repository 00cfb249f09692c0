package s3compat_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

func TestErrNotFoundNamesTheCallersKey(t *testing.T) {
	t.Parallel()
	srv, ctx := s3test.NewFake(t), t.Context()
	s := s3test.Open(t, srv, &s3compat.Options{Presigner: s3.NewPresignClient(srv.Client())})
	f := claimAs(t, s, 5)
	u, err := s.PresignPut(ctx, f, time.Minute)
	s3test.WantErr(t, "presign", err, nil)
	for key, err := range map[string]error{
		"got.csv":    s3test.Second(s.Get(ctx, f.Resource, "got.csv", nil)),
		"head.csv":   s3test.Second(s.Head(ctx, f.Resource, "head.csv")),
		"linked.csv": s3test.Second(s.PresignGet(ctx, f.Resource, "linked.csv", time.Minute, nil)),
		"from.csv":   s.Copy(ctx, f, "from.csv", "to.csv"),
		u.Name:       s.CommitUpload(ctx, f, "to.csv", u.Name, nil),
	} {
		e, ok := errors.AsType[*s3compat.Error](err)
		if !ok || !errors.Is(err, fencedstore.ErrNotFound) || e.Key != key || !strings.Contains(err.Error(), key) {
			t.Errorf("got %v, want an ErrNotFound that names %s", err, key)
		}
		if !strings.Contains(err.Error(), f.Resource) {
			t.Errorf("got %v, want it to name the resource", err)
		}
	}
}

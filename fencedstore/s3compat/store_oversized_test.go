package s3compat_test

import (
	"io/fs"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestOversizedArgumentsAreRefusedWithoutACopy(t *testing.T) {
	ctx := t.Context()
	srv := s3test.NewFake(t)
	client := srv.Client()
	s := s3test.Open(t, srv, &s3compat.Options{Presigner: s3.NewPresignClient(client)})
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, f)
	files, err := s.FS(ctx, f.Resource)
	s3test.WantErr(t, "FS", err, nil)
	huge := testenv.Oversized()
	absolute := "/" + huge

	for name, c := range map[string]struct {
		want error
		call func() error
	}{
		"Prefix":         {fencedstore.ErrInvalidArgument, func() error { return s3test.Second(s3compat.Open(ctx, client, "b", &s3compat.Options{Prefix: huge})) }},
		"Get":            {s3compat.ErrInvalidKey, func() error { return s3test.Second(s.Get(ctx, f.Resource, huge, nil)) }},
		"Head":           {s3compat.ErrInvalidKey, func() error { return s3test.Second(s.Head(ctx, f.Resource, huge)) }},
		"PresignGet":     {s3compat.ErrInvalidKey, func() error { return s3test.Second(s.PresignGet(ctx, f.Resource, huge, time.Minute, nil)) }},
		"Publish":        {s3compat.ErrInvalidKey, func() error { return s.Publish(ctx, f, huge, nil, nil) }},
		"List":           {fencedstore.ErrInvalidFence, func() error { return s3test.Second(s.List(ctx, huge, "")) }},
		"FS":             {fencedstore.ErrInvalidFence, func() error { return s3test.Second(s.FS(ctx, huge)) }},
		"file name":      {fs.ErrInvalid, func() error { return s3test.Second(files.Open(absolute)) }},
		"long file name": {fs.ErrNotExist, func() error { return s3test.Second(files.Open(huge)) }},
		"upload's name":  {fencedstore.ErrInvalidArgument, func() error { return s.CommitUpload(ctx, f, "k", huge, nil) }},
		"holder":         {fencedstore.ErrInvalidFence, func() error { return s.CommitUpload(ctx, s3test.By(huge, 5), "k", "n", nil) }},
	} {
		testenv.WantRefusalWithoutCopy(t, name, c.want, c.call)
	}
}

package s3compat_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

type fusedClient struct {
	*s3.Client

	putsLeft atomic.Int64
}

func (c *fusedClient) PutObject(ctx context.Context, in *s3.PutObjectInput, opts ...func(*s3.Options)) (*s3.PutObjectOutput, error) {
	out, err := c.Client.PutObject(ctx, in, opts...)
	if c.putsLeft.Add(-1) == 0 {
		panic("tracer")
	}
	return out, err
}

func TestPanicInAWriteOfOpenReachesTheCaller(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	srv := s3test.NewFake(t)
	for n := int64(1); ; n++ {
		client := &fusedClient{Client: srv.Client()}
		client.putsLeft.Store(n)
		got := testenv.PanicOf(func() {
			_, err := s3compat.Open(t.Context(), client, srv.Bucket, nil)
			s3test.WantErr(t, "open", err, nil)
		})
		if client.putsLeft.Load() > 0 {
			return
		}
		if got != "tracer" {
			t.Fatalf("write %d: got the panic %v, want the client's", n, got)
		}
	}
}

func TestPanicInASharedCommitReachesOneCaller(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	proxy := s3test.NewProxy(t, srv.URL)
	client := &fusedClient{Client: srv.Via(proxy.URL).Client()}
	s, err := s3compat.Open(t.Context(), client, srv.Bucket, nil)
	s3test.WantErr(t, "open", err, nil)
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, f)

	client.putsLeft.Store(2) // panic in the second commit, which the two calls below share
	var got any
	first := func() (err error) {
		got = testenv.PanicOf(func() { err = s3test.Putting(t.Context(), s, f, "a")() })
		return err
	}
	errs := together(t, s, proxy, nil, first, s3test.Putting(t.Context(), s, f, "b"))
	if got != "tracer" {
		t.Errorf("the first caller got the panic %v and the error %v, want the client's panic", got, errs[0])
	}
	s3test.WantErr(t, "the second caller", errs[1], fencedstore.ErrUnknownOutcome)
	s3test.Put(t, s, f, "c", nil)
	s3test.WantValue(t, s, "b", []byte("b"))
}

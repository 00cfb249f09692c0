package s3compat_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestUploadsThatShareASlowLinkAreRepeatedAtMostOnce(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	const values, size, rate, chunk = 16, 128 << 10, 320 << 10, 16 << 10
	var link sync.Mutex
	var uploads atomic.Int64
	srv := s3test.Front(t, s3test.NewFake(t), func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/invoices/d/") {
			uploads.Add(1)
			body, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(body))
			for sent := 0; sent < size && r.Context().Err() == nil; sent += chunk {
				link.Lock()
				<-time.After(time.Second * chunk / rate)
				link.Unlock()
			}
		}
		next.ServeHTTP(w, r)
	})
	s := s3test.Open(t, srv, &s3compat.Options{AttemptTimeout: time.Second})
	f := claimAs(t, s, 5)
	ctx, cancel := context.WithTimeout(t.Context(), s3test.Within)
	defer cancel()
	s3test.WantErr(t, "update", s.Update(ctx, f, func(b *s3compat.Batch) (err error) {
		for i := range values {
			err = errors.Join(err, b.Put(ctx, fmt.Sprint(i), bytes.NewReader(s3test.Pattern(size)), nil))
		}
		return err
	}), nil)
	if got := uploads.Load(); got > 2*values {
		t.Errorf("got %d uploads, want at most %d", got, 2*values)
	}
}

func TestLargeRegisterHasTimeForItsData(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	const timeout = 500 * time.Millisecond
	srv := s3test.Front(t, s3test.NewFake(t), func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/register") && r.ContentLength > 128<<10 {
			<-time.After(2 * timeout)
		}
		next.ServeHTTP(w, r)
	})
	s := s3test.Open(t, srv, &s3compat.Options{AttemptTimeout: timeout, SettleTimeout: timeout})
	f := claimAs(t, s, 5)
	for i := range 17 { // the last Put grows the register beyond 128 KiB
		s3test.Put(t, s, f, fmt.Sprint(i), s3test.Pattern(7800))
	}
}

package s3compat_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

func replace(resp *s3test.Response, status int, body string) {
	resp.Status, resp.Body = status, []byte(body)
	resp.Header.Del("Content-Length")
}

func TestOtherFormsOfAFailedConditionAreConflicts(t *testing.T) {
	t.Parallel()
	const failed = `<?xml version="1.0" encoding="UTF-8"?>` + "\n<Error><Code>PreconditionFailed</Code></Error>"
	for name, rewrite := range map[string]func(*s3test.Request, *s3test.Response){
		"in a 200": func(_ *s3test.Request, resp *s3test.Response) { replace(resp, http.StatusOK, failed) },
		"in a 200 with an ETag": func(_ *s3test.Request, resp *s3test.Response) {
			replace(resp, http.StatusOK, "  \n"+failed)
			resp.Header.Set("ETag", `"abc"`)
		},
		"304": func(r *s3test.Request, resp *s3test.Response) {
			if r.Header.Get("If-None-Match") != "" {
				replace(resp, http.StatusNotModified, "")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			srv := s3test.NewFake(t)
			p := s3test.NewProxy(t, srv.URL)
			p.Alter(func(r *s3test.Request, resp *s3test.Response) {
				if resp.Status == http.StatusPreconditionFailed {
					rewrite(r, resp)
				}
			})
			older, newer := s3test.Open(t, srv.Via(p.URL), &s3compat.Options{SettleTimeout: s3test.Within / 4}), s3test.Open(t, srv, nil)
			p.Next(s3test.Conditional, s3test.Hold)
			p.After(func() { s3test.Claim(t, newer, s3test.By(s3test.Bob, 4)) })
			s3test.Claim(t, older, s3test.By(s3test.Alice, 5))
			s3test.Claim(t, newer, s3test.By(s3test.Bob, 6))
			s3test.WantErr(t, "put", s3test.Putting(t.Context(), older, s3test.By(s3test.Alice, 5), "k")(), fencedstore.ErrStale)
		})
	}
}

func TestListingThatContradictsItselfIsAnError(t *testing.T) {
	t.Parallel()
	for name, body := range map[string]string{
		"truncated without a marker": "<R><IsTruncated>true</IsTruncated></R>",
		"an error":                   "<Error><Code>InternalError</Code></Error>",
		"a proxy's page":             "<html><body>Sign in</body></html>",
		"nothing":                    "",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, p, _ := s3test.Wired(t, &s3compat.Options{SettleTimeout: s3test.Briefly})
			s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
			answer := func(query string) {
				p.Alter(func(r *s3test.Request, resp *s3test.Response) {
					if strings.Contains(r.Query, query) {
						replace(resp, http.StatusOK, body)
					}
				})
			}
			answer("list-type=2")
			s3test.NoVerdict(t, "resources", s3test.Second(s.Resources(t.Context(), "")))
			answer("uploads")
			s3test.NoVerdict(t, "gc", s3test.Second(s.GC(t.Context(), s3test.By(s3test.Alice, 5))))
		})
	}
}

// tokens issues session tokens, and lets a server refuse all but the newest.
type tokens struct {
	issued, expired atomic.Int64
	expireAt        atomic.Int64 // requests until the token in use expires
}

func (k *tokens) open(t *testing.T, cached bool) *s3compat.Store {
	t.Helper()
	srv := s3test.Rejecting(t, s3test.NewFake(t), func(r *http.Request) (int, string) {
		token, _ := strconv.ParseInt(r.Header.Get("X-Amz-Security-Token"), 10, 64)
		if k.expireAt.Add(-1) == 0 {
			k.expired.Store(token)
		}
		if token <= k.expired.Load() {
			return http.StatusBadRequest, "ExpiredToken"
		}
		return 0, ""
	})
	o := srv.Client().Options()
	o.Credentials = aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
		return aws.Credentials{AccessKeyID: "a", SecretAccessKey: "s", SessionToken: fmt.Sprint(k.issued.Add(1))}, nil
	})
	if cached {
		o.Credentials = aws.NewCredentialsCache(o.Credentials)
	}
	s, err := s3compat.Open(t.Context(), s3.New(o), srv.Bucket, &s3compat.Options{PartSize: s3compat.MinPartSize})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestExpiredTokenIsReplacedAtAnyRequest(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	value := s3test.Pattern(s3compat.MinPartSize + 1)
	for request := range int64(10) { // claim: 2; put: begin, 2 parts, end, HEAD, commit; get: 2
		k := new(tokens)
		s := k.open(t, request != 3)
		k.expireAt.Store(request + 1)
		s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
		s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", value)
		s3test.WantValue(t, s, "k", value)
		if k.expired.Load() == 0 {
			t.Errorf("no token expired at request %d", request)
		}
	}
}

func TestTokenThatStaysExpiredFailsSoon(t *testing.T) {
	t.Parallel()
	k := new(tokens)
	s := k.open(t, true)
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	k.expired.Store(1 << 30)
	err := s3test.Putting(t.Context(), s, s3test.By(s3test.Alice, 5), "k")()
	if err == nil || !strings.Contains(err.Error(), "ExpiredToken") || errors.Is(err, fencedstore.ErrUnknownOutcome) || k.issued.Load() > bucket.MaxTries {
		t.Errorf("got %v after %d tokens, want ExpiredToken after at most %d", err, k.issued.Load(), bucket.MaxTries)
	}
}

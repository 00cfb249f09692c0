package s3compat_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

// notFounds are bodies of 404 responses that come from a proxy rather than from S3.
var notFounds = map[string]string{
	"text":     "default backend - 404",
	"nothing":  "",
	"html":     "<html><body><h1>404 Not Found</h1><br></body></html>",
	"xml":      "<Error><Message>no such route</Message></Error>",
	"NotFound": "<Error><Code>NotFound</Code></Error>",
}

func sayNotFound(p *s3test.Proxy, body string) {
	p.Alter(func(_ *s3test.Request, resp *s3test.Response) {
		resp.Status, resp.Body = http.StatusNotFound, []byte(body)
		resp.Header = http.Header{"Content-Type": {"text/plain"}}
	})
}

// A proxy's 404 does not prove that the register is missing. Calls must fail instead of treating
// the resource as empty.
func TestNotFoundOfAProxyIsNotAbsence(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for name, body := range notFounds {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, p, srv := s3test.Wired(t, &s3compat.Options{SettleTimeout: s3test.Briefly})
			f := s3test.By(s3test.Alice, 5)
			s3test.Claim(t, s, f)
			s3test.Put(t, s, f, "k", s3test.Pattern(20_000))
			fresh := s3test.Open(t, srv.Via(p.URL), &s3compat.Options{Prefix: "p", SettleTimeout: s3test.Briefly})
			sayNotFound(p, body)
			if list, err := fresh.List(t.Context(), s3test.Resource, ""); err == nil {
				t.Errorf("list: got %v, want an error", list)
			}
			_, err := fresh.Get(t.Context(), s3test.Resource, "k", nil)
			s3test.NoVerdict(t, "get", err)
			s3test.NoVerdict(t, "put", fresh.Put(t.Context(), f, "k", strings.NewReader("w"), nil))
			s3test.NoVerdict(t, "claim", fresh.Claim(t.Context(), s3test.By(s3test.Bob, 6)))
			p.Alter(nil)
			s3test.WantValue(t, fresh, "k", s3test.Pattern(20_000))
		})
	}
}

func TestNotFoundOfAProxyPasses(t *testing.T) {
	t.Parallel()
	s, p, _ := s3test.Wired(t, s3test.Clone(s3test.Patient))
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", []byte("one"))
	for name, is := range map[string]func(r *s3test.Request) bool{
		"read":  func(r *s3test.Request) bool { return r.Method == http.MethodGet },
		"write": s3test.Conditional,
	} {
		left := 2
		p.Alter(func(r *s3test.Request, resp *s3test.Response) {
			if left > 0 && is(r) {
				left--
				resp.Status, resp.Body, resp.Header = http.StatusNotFound, []byte("no backend"), http.Header{}
			}
		})
		s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", []byte(name))
		s3test.WantValue(t, s, "k", []byte(name))
		if left != 0 {
			t.Errorf("%s: %d answers were not altered", name, left)
		}
	}
}

// A proxy's 404 for a value's object must not be reported as lost data.
func TestNotFoundOfAProxyIsNoMissingData(t *testing.T) {
	t.Parallel()
	s, p, _ := s3test.Wired(t, nil)
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", s3test.Pattern(20_000))
	p.Alter(func(r *s3test.Request, resp *s3test.Response) {
		if strings.Contains(r.Path, "/d/") {
			resp.Status, resp.Body, resp.Header = http.StatusNotFound, []byte("no backend"), http.Header{}
		}
	})
	_, err := s.Get(t.Context(), s3test.Resource, "k", nil)
	s3test.NoVerdict(t, "get", err)
}

// noRole returns the SDK's error for a machine without an IAM role. It wraps a 404 from the EC2
// metadata service, which must not be mistaken for a 404 from S3.
func noRole() error {
	return fmt.Errorf("no EC2 IMDS role found, %w", &smithy.OperationError{
		ServiceID: "ec2imds", OperationName: "GetMetadata", Err: &smithyhttp.ResponseError{
			Response: &smithyhttp.Response{Response: &http.Response{StatusCode: http.StatusNotFound}},
			Err:      &smithy.GenericAPIError{Code: "NoSuchKey", Message: "request to EC2 IMDS failed"},
		},
	})
}

func withCredentials(t *testing.T, srv s3test.Server, fail func() error) *s3compat.Store {
	t.Helper()
	client := s3.New(srv.Client().Options(), func(o *s3.Options) {
		o.Credentials = aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: srv.Access, SecretAccessKey: srv.Secret}, fail()
		})
	})
	s, err := s3compat.Open(t.Context(), client, srv.Bucket, &s3compat.Options{SettleTimeout: s3test.Briefly})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// Without credentials no request is sent, so the error must not be ErrUnknownOutcome, or say
// anything about the fence or the key.
func TestFailureOfCredentialsIsNoAnswerOfTheStore(t *testing.T) {
	t.Parallel()
	for name, failure := range map[string]error{"answered by IMDS": noRole(), "expired": errors.New("the token has expired")} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			srv := s3test.NewFake(t)
			var failing error
			s := withCredentials(t, srv, func() error { return failing })
			f := s3test.By(s3test.Alice, 5)
			s3test.Claim(t, s, f)
			s3test.Put(t, s, f, "k", []byte("v"))
			failing = failure
			for what, call := range map[string]func() error{
				"get":   func() error { return s3test.Second(s.Get(t.Context(), s3test.Resource, "k", nil)) },
				"list":  func() error { return s3test.Second(s.List(t.Context(), s3test.Resource, "")) },
				"put":   func() error { return s.Put(t.Context(), f, "k", strings.NewReader("w"), nil) },
				"claim": func() error { return s.Claim(t.Context(), s3test.By(s3test.Bob, 6)) },
			} {
				err := call()
				s3test.NoVerdict(t, what, err)
				s3test.WantErr(t, what, err, failure)
				if errors.Is(err, fencedstore.ErrUnknownOutcome) {
					t.Errorf("%s: got %v, but nothing was sent", what, err)
				}
			}
			failing = nil
			s3test.WantValue(t, s, "k", []byte("v"))
		})
	}
}

func TestWriteThatWasSentBeforeCredentialsFailedIsInDoubt(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	p := s3test.NewProxy(t, srv.URL)
	var expired atomic.Bool
	s := withCredentials(t, srv.Via(p.URL), func() error {
		if expired.Load() {
			return errors.New("the token has expired")
		}
		return nil
	})
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	p.Next(s3test.Conditional, s3test.DoReset)
	p.After(func() { expired.Store(true) })
	err := s.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader("v"), nil)
	s3test.WantErr(t, "put", err, fencedstore.ErrUnknownOutcome)
}

// punctual returns a server whose clock is now(). Like S3, it rejects requests whose timestamp is
// more than 15 minutes off.
func punctual(t *testing.T, srv s3test.Server, now func() time.Time) s3test.Server {
	t.Helper()
	const stamp = "20060102T150405Z"
	p := s3test.NewProxy(t, srv.URL)
	p.Alter(func(_ *s3test.Request, resp *s3test.Response) { resp.Header.Del("Date") })
	h := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Date", now().UTC().Format(http.TimeFormat))
		signed, err := time.Parse(stamp, r.Header.Get("X-Amz-Date"))
		if err != nil || now().Sub(signed).Abs() > 15*time.Minute {
			s3test.Answer(w, http.StatusForbidden, "RequestTimeTooSkewed")
			return
		}
		r.Header.Set("X-Amz-Date", time.Now().UTC().Format(stamp)) // srv itself uses real time
		p.ServeHTTP(w, r)
	}))
	t.Cleanup(h.Close)
	return srv.Via(h.URL)
}

// The SDK learns the server's time from a RequestTimeTooSkewed response, and signs the retry with
// that time.
func TestClockThatIsWrongIsCorrected(t *testing.T) {
	t.Parallel()
	var ahead atomic.Int64
	ahead.Store(int64(time.Hour))
	srv := punctual(t, s3test.NewFake(t), func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) })
	s := s3test.Open(t, srv, nil)
	ahead.Store(0)
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	ahead.Store(int64(-time.Hour))
	s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", []byte("v"))
	ahead.Store(int64(time.Hour))
	s3test.WantValue(t, s, "k", []byte("v"))
}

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

// tokens issues numbered session tokens, and expires one at a chosen request.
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
	// Expire the token at each request in turn: Claim sends 2, Put sends 6, and Get sends 2.
	for request := range int64(10) {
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

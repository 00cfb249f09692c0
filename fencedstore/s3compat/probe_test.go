package s3compat_test

import (
	"errors"
	"math"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

func openVia(t *testing.T, harm func(p *s3test.Proxy)) (*s3compat.Store, s3test.Server, error) {
	t.Helper()
	srv := s3test.NewFake(t)
	p := s3test.NewProxy(t, srv.URL)
	harm(p)
	s, err := s3compat.Open(t.Context(), srv.Via(p.URL).Client(), srv.Bucket, nil)
	return s, srv, err
}

// acceptAbsent simulates a server that ignores If-Match if the key does not exist.
func acceptAbsent(p *s3test.Proxy) {
	there := map[string]bool{}
	p.Set(func(r *s3test.Request) s3test.Fault {
		if s3test.Conditional(r) && !there[r.Path] {
			there[r.Path] = true
			return s3test.Strip
		}
		return s3test.Pass
	})
}

// stripOnly simulates a server that ignores the named conditional header.
func stripOnly(name string) func(p *s3test.Proxy) {
	return func(p *s3test.Proxy) {
		p.Set(func(r *s3test.Request) s3test.Fault {
			if r.Header.Get(name) != "" && r.Method == http.MethodPut {
				return s3test.Strip
			}
			return s3test.Pass
		})
	}
}

// cached simulates a stale cache, which repeats the first successful GET response for each key.
func cached(p *s3test.Proxy) {
	first := map[string]s3test.Response{}
	p.Alter(func(r *s3test.Request, resp *s3test.Response) {
		if r.Method != http.MethodGet || resp.Status != http.StatusOK {
			return
		}
		if old, ok := first[r.Path]; ok {
			*resp = old
			return
		}
		first[r.Path] = *resp
	})
}

func etags(change func(etag string) string) func(p *s3test.Proxy) {
	return func(p *s3test.Proxy) {
		p.Alter(func(_ *s3test.Request, resp *s3test.Response) {
			if etag := resp.Header.Get("ETag"); etag != "" {
				resp.Header.Set("ETag", change(etag))
			}
		})
	}
}

// writesAnyway simulates a server that answers 412 to a conditional write, but applies it anyway.
func writesAnyway(p *s3test.Proxy) {
	created := false
	p.Set(func(r *s3test.Request) s3test.Fault {
		switch {
		case created && s3test.Conditional(r):
			return s3test.Strip
		case r.Header.Get("If-None-Match") != "":
			created = true
		}
		return s3test.Pass
	})
	p.Alter(func(r *s3test.Request, resp *s3test.Response) {
		if r.Method == http.MethodPut && !s3test.Conditional(r) {
			resp.Status, resp.Body = http.StatusPreconditionFailed, []byte("<Error><Code>PreconditionFailed</Code></Error>")
		}
	})
}

func TestOpenRefusesStoresThatCannotFence(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		harm func(p *s3test.Proxy)
		want error
	}{
		{"all conditions are ignored", s3test.Always(s3test.Strip), s3compat.ErrConditionsIgnored},
		{"If-Match is ignored", stripOnly("If-Match"), s3compat.ErrConditionsIgnored},
		{"If-None-Match is ignored", stripOnly("If-None-Match"), s3compat.ErrConditionsIgnored},
		{"If-Match of an absent key is accepted", acceptAbsent, s3compat.ErrConditionsIgnored},
		{"refused and written nevertheless", writesAnyway, s3compat.ErrStaleReads},
		{"501", s3test.Always(s3test.Say501), s3compat.ErrConditionsUnsupported},
		{"reads are stale", cached, s3compat.ErrStaleReads},
		{"ETags are weak", etags(func(e string) string { return "W/" + e }), s3compat.ErrConditionsUnsupported},
		{"ETags are missing", etags(func(string) string { return "" }), s3compat.ErrConditionsUnsupported},
		{"all ETags are equal", etags(func(string) string { return `"0"` }), s3compat.ErrConditionsUnsupported},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s, srv, err := openVia(t, c.harm)
			if s != nil {
				t.Error("got a Store")
			}
			s3test.WantErr(t, "open", err, c.want)
			if !strings.Contains(err.Error(), "expected: ") {
				t.Errorf("got %v, want the step that has failed", err)
			}
			for _, other := range []error{s3compat.ErrConditionsIgnored, s3compat.ErrConditionsUnsupported, s3compat.ErrStaleReads} {
				if !errors.Is(c.want, other) && errors.Is(err, other) {
					t.Errorf("%v is also %v", err, other)
				}
			}
			e, ok := errors.AsType[*s3compat.Error](err)
			if !ok || e.Bucket != srv.Bucket || !strings.HasPrefix(e.Key, s3compat.DefaultPrefix+"/~probe/") {
				t.Errorf("got %+v, want bucket and key", e)
			}
			if left := s3test.Objects(t, srv, ""); len(left) != 0 {
				t.Errorf("left behind: %v", left)
			}
		})
	}
}

func TestOpenReturnsOtherErrorsAsTheyAre(t *testing.T) {
	t.Parallel()
	_, _, err := openVia(t, s3test.Always(s3test.SayDenied))
	if err == nil || errors.Is(err, s3compat.ErrConditionsIgnored) || errors.Is(err, s3compat.ErrConditionsUnsupported) || !strings.Contains(err.Error(), "AccessDenied") {
		t.Errorf("denied: got %v, want that", err)
	}
	srv := s3test.NewFake(t)
	_, err = s3compat.Open(t.Context(), srv.Client(), "elsewhere", nil)
	if err == nil || !strings.Contains(err.Error(), "NoSuchBucket") {
		t.Errorf("no bucket: got %v, want that", err)
	}
	if _, err = s3compat.Open(t.Context(), srv.Via("http://127.0.0.1:1").Client(), srv.Bucket, nil); err == nil || !strings.Contains(err.Error(), "refused") {
		t.Errorf("no server: got %v, want that", err)
	}
}

func TestOpenNamesNoStepForAWrongSetting(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	_, _, denied := openVia(t, s3test.Always(s3test.SayDenied))
	for name, err := range map[string]error{
		"rights":            denied,
		"bucket":            s3test.Second(s3compat.Open(t.Context(), srv.Client(), "elsewhere", nil)),
		"bucket, read-only": s3test.Second(s3compat.Open(t.Context(), srv.Client(), "elsewhere", &s3compat.Options{ReadOnly: true})),
	} {
		if _, ok := errors.AsType[*s3compat.Error](err); !ok || strings.Contains(err.Error(), "expected: ") {
			t.Errorf("%s: got %v, want an *Error without the probe's step", name, err)
		}
	}
}

// Without s3:ListBucket, AWS answers 403 for a missing key. Open's error must name that permission.
func TestOpenNamesTheRightToList(t *testing.T) {
	t.Parallel()
	_, _, err := openVia(t, func(p *s3test.Proxy) {
		p.Alter(func(_ *s3test.Request, resp *s3test.Response) {
			if resp.Status == http.StatusNotFound {
				resp.Status, resp.Body = http.StatusForbidden, []byte("<Error><Code>AccessDenied</Code></Error>")
				resp.Header.Del("Content-Length")
			}
		})
	})
	if err == nil || !strings.Contains(err.Error(), "s3:ListBucket") {
		t.Errorf("got %v, want the name of the right", err)
	}
}

func TestOpenAsksAgainAfterAConflict(t *testing.T) {
	t.Parallel()
	_, _, err := openVia(t, func(p *s3test.Proxy) { p.Next(s3test.Conditional, s3test.Say409, s3test.Say409) })
	s3test.WantErr(t, "open", err, nil)
}

// Some servers allow only one write per second to a key, so Open must retry after a 429.
func TestOpenIsPatientWithAStoreThatAsksForIt(t *testing.T) {
	t.Parallel()
	_, _, err := openVia(t, func(p *s3test.Proxy) { p.Next(s3test.Conditional, slices.Repeat([]s3test.Fault{s3test.Say429}, 10)...) })
	s3test.WantErr(t, "open", err, nil)
}

// unquotedOnly simulates a server on which If-Match works only with an unquoted ETag.
func unquotedOnly(p *s3test.Proxy) {
	p.Set(func(r *s3test.Request) s3test.Fault {
		etag := r.Header.Get("If-Match")
		switch {
		case etag == "":
			return s3test.Pass
		case strings.HasPrefix(etag, `"`):
			r.Header.Set("If-Match", `"never"`)
		default:
			r.Header.Set("If-Match", `"`+etag+`"`)
		}
		return s3test.Pass
	})
}

func TestReportTellsWhatWasFound(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name     string
		harm     func(p *s3test.Proxy)
		unquoted bool
	}{
		{"plain", func(*s3test.Proxy) {}, false},
		{"ETags come without quotes", etags(func(e string) string { return strings.Trim(e, `"`) }), false},
		{"ETags are matched without quotes", unquotedOnly, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s, _, err := openVia(t, c.harm)
			if err != nil {
				t.Fatal(err)
			}
			r := s.Report()
			if r.Unquoted != c.unquoted || r.UniqueETag || r.Versioned || !r.PlainChecksums || len(r.Checks) != 9 || r.Requests > 55 {
				t.Errorf("got %+v, want Unquoted %v, PlainChecksums, neither UniqueETag nor Versioned, 9 checks and at most 55 requests", r, c.unquoted)
			}
			for _, check := range r.Checks {
				if !check.OK || !strings.Contains(r.String(), check.Name) {
					t.Errorf("check %+v is not ok, or not in %s", check, r)
				}
			}
			s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
			s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", []byte("v"))
			s3test.WantValue(t, s, "k", []byte("v"))
		})
	}
}

// Open must accept both gateways of a real server. The logged reports show how the server behaves.
func TestRealServersAreTrusted(t *testing.T) {
	t.Parallel()
	one, two := s3test.NewGateways(t)
	for _, srv := range []s3test.Server{one, two} {
		t.Log(s3test.Open(t, srv, nil).Report())
	}
}

func TestBadArgumentsAreRefused(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	for name, o := range map[string]s3compat.Options{
		"Prefix":         {Prefix: "/p"},
		"InlineLimit":    {InlineLimit: 1 << 20},
		"PartSize":       {PartSize: s3compat.MinPartSize - 1},
		"AttemptTimeout": {AttemptTimeout: -1},
		"SettleTimeout":  {SettleTimeout: 1},
	} {
		_, err := s3compat.Open(t.Context(), srv.Client(), srv.Bucket, &o)
		if got, ok := errors.AsType[*fencedstore.ArgumentError](err); !ok || got.Name != name {
			t.Errorf("%s: got %v, want an ArgumentError of that name", name, err)
		}
	}
	if _, err := s3compat.Open(t.Context(), srv.Client(), srv.Bucket, &s3compat.Options{AttemptTimeout: math.MaxInt64}); !errors.Is(err, fencedstore.ErrInvalidArgument) {
		t.Errorf("an endless attempt: %v", err)
	}
	if _, err := s3compat.Open(t.Context(), nil, srv.Bucket, nil); err == nil {
		t.Error("no api: got no error")
	}
	if _, err := s3compat.Open(t.Context(), srv.Client(), "", nil); err == nil {
		t.Error("no bucket: got no error")
	}
}

func TestReportTellsWhichCallsAStoreCannotServe(t *testing.T) {
	t.Parallel()
	for want, denies := range map[string]func(r *http.Request) bool{
		"":                                  func(*http.Request) bool { return false },
		"a range of a value can be read":    func(r *http.Request) bool { return r.Header.Get("Range") != "" },
		"GC and Resources can list objects": func(r *http.Request) bool { return r.URL.Query().Has("list-type") },
		"values of PartSize and more can be written": func(r *http.Request) bool { return r.URL.Query().Has("partNumber") },
		"GC can list unfinished uploads":             func(r *http.Request) bool { return r.Method == http.MethodGet && r.URL.Query().Has("uploads") },
		"GC can delete objects":                      func(r *http.Request) bool { return r.Method == http.MethodDelete },
	} {
		srv := s3test.NewFake(t)
		r := s3test.Open(t, s3test.Rejecting(t, srv, func(r *http.Request) (int, string) {
			if denies(r) {
				return http.StatusForbidden, "AccessDenied"
			}
			return 0, ""
		}), nil).Report()
		failed := ""
		for _, c := range r.Features {
			if !c.OK {
				failed += c.Name
			}
		}
		if failed != want || want != "" && !strings.Contains(r.String(), "FAIL "+want) {
			t.Errorf("want %q to fail:\n%v", want, r)
		}
		if left := s3test.Objects(t, srv, ""); len(left) > 0 && want != "GC can delete objects" {
			t.Errorf("%q: left behind: %v", want, left)
		}
	}
}

// With versioning on, Ceph 16 ignores If-None-Match. Open's error must point to that cause.
func TestOpenNamesVersioning(t *testing.T) {
	t.Parallel()
	_, _, err := openVia(t, func(p *s3test.Proxy) {
		stripOnly("If-None-Match")(p)
		p.Alter(func(_ *s3test.Request, resp *s3test.Response) { resp.Header.Set("X-Amz-Version-Id", "1") })
	})
	if !errors.Is(err, s3compat.ErrConditionsIgnored) || !strings.Contains(err.Error(), "versioning") {
		t.Errorf("got %v, want an ErrConditionsIgnored that names versioning", err)
	}
}

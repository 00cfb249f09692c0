package s3compat_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
)

func completes(r *request) bool {
	return r.method == http.MethodPost && strings.Contains(r.query, "uploadId=")
}

// heads counts the questions about objects among requests.
func heads(seen []*request) int {
	n := 0
	for _, r := range seen {
		if r.method == http.MethodHead {
			n++
		}
	}
	return n
}

// The reply to the end of an upload is trusted once it has told the ETag that
// the object then had: from then on only the register is written besides.
func TestLargeValueTakesOneRequestMoreThanItsData(t *testing.T) {
	t.Parallel()
	one, _ := newGateways(t)
	p := newProxy(t, one.url)
	s := open(t, one.via(p.URL), &s3compat.Options{Prefix: freshPrefix(), PartSize: s3compat.MinPartSize})
	claim(t, s, by(alice, 5))
	for i, c := range []struct{ requests, heads int }{{6, 1}, {5, 0}, {5, 0}} {
		p.take()
		value := pattern(s3compat.MinPartSize + 1 + i)
		put(t, s, by(alice, 5), "k", value)
		if seen := p.take(); len(seen) != c.requests || heads(seen) != c.heads {
			t.Errorf("put %d: %d requests, %d HEADs, want begin, two parts, end and register, and %d HEADs", i, len(seen), heads(seen), c.heads)
		}
		wantValue(t, s, "k", value)
	}
}

// Without a reply the object itself is asked.
func TestLargeValueWhoseLastReplyIsLost(t *testing.T) {
	t.Parallel()
	bothServers(t, func(t *testing.T, srv server) {
		t.Helper()
		p := newProxy(t, srv.url)
		s := open(t, srv.via(p.URL), &s3compat.Options{Prefix: freshPrefix(), PartSize: s3compat.MinPartSize})
		claim(t, s, by(alice, 5))
		for i, f := range []fault{pass, doReset, do500, pass} {
			p.next(completes, f)
			value := pattern(s3compat.MinPartSize + i)
			put(t, s, by(alice, 5), "k", value)
			wantValue(t, s, "k", value)
		}
	})
}

// A store that tells another ETag than its objects have, or none, is asked each
// time. The fake tells a wrong one by itself.
func TestLargeValueOfAStoreThatTellsWrongETags(t *testing.T) {
	t.Parallel()
	for name, reply := range map[string]string{
		"wrong":   "",
		"missing": "<CompleteMultipartUploadResult></CompleteMultipartUploadResult>",
		"weak":    `<CompleteMultipartUploadResult><ETag>W/"1"</ETag></CompleteMultipartUploadResult>`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, p, _ := wired(t, &s3compat.Options{PartSize: s3compat.MinPartSize})
			claim(t, s, by(alice, 5))
			p.alter(func(r *request, resp *response) {
				if completes(r) && reply != "" {
					resp.body = []byte(reply)
					resp.header.Del("Content-Length")
				}
			})
			for i := range 2 {
				p.take()
				put(t, s, by(alice, 5), "k", pattern(s3compat.MinPartSize+1+i))
				if got := heads(p.take()); got != 1 {
					t.Errorf("put %d: %d HEADs, want 1", i, got)
				}
				wantValue(t, s, "k", pattern(s3compat.MinPartSize+1+i))
			}
		})
	}
}

// uniqueETags gives the data of a store another ETag with each write, whatever its
// bytes. Stores that encrypt do so.
func uniqueETags(p *proxy) {
	writes, etags := 0, map[string]string{}
	p.alter(func(r *request, resp *response) {
		if isData(r) && resp.status == http.StatusOK {
			writes++
			etags[r.path] = fmt.Sprintf(`"%032x"`, writes)
		}
		if etag := etags[r.path]; etag != "" {
			resp.header.Set("ETag", etag)
		}
	})
}

// A request whose reply was lost may be executed after the one that was sent
// instead. It must not change the ETag that readers expect.
func TestDataThatArrivesLateIsNotTheData(t *testing.T) {
	t.Parallel()
	for name, faults := range map[string][]fault{
		"one":               {late},
		"two":               {late, late},
		"executed and late": {doReset, late, do500},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, p, srv := wired(t, nil)
			f := by(alice, 5)
			claim(t, s, f)
			uniqueETags(p)
			p.next(isData, faults...)
			put(t, s, f, "k", pattern(20_000))
			wantValue(t, s, "k", pattern(20_000))
			if left := objects(t, srv, "p/invoices/d/"); len(left) != 1 {
				t.Errorf("left: %v, want the data alone", left)
			}
			if p.deliver() == 0 {
				t.Error("nothing was late")
			}
			wantValue(t, s, "k", pattern(20_000))
			o, err := s.Get(t.Context(), resource, "k", &s3compat.GetOptions{Offset: 100, Length: 10})
			if err != nil {
				t.Fatal(err)
			}
			_ = o.Body.Close()
		})
	}
}

// Each sending of data has a name of its own. Those that have
// failed are removed, and it ends.
func TestDataIsSentOnceUnderAName(t *testing.T) {
	t.Parallel()
	s, p, srv := wired(t, &s3compat.Options{SettleTimeout: 100 * time.Millisecond})
	f := by(alice, 5)
	claim(t, s, f)
	names := func() map[string]int {
		got := map[string]int{}
		for _, r := range p.take() {
			if isData(r) {
				got[r.path]++
			}
		}
		return got
	}
	wantOnce := func(what string, got map[string]int, want int) {
		t.Helper()
		for name, n := range got {
			if n != 1 {
				t.Errorf("%s: %s was sent %d times", what, name, n)
			}
		}
		if len(got) != want {
			t.Errorf("%s: got %d names, want %d", what, len(got), want)
		}
	}
	p.next(isData, say500, sayReset, say409, do500)
	put(t, s, f, "k", pattern(20_000))
	wantOnce("data", names(), 5)
	if left := objects(t, srv, "p/invoices/d/"); len(left) != 1 {
		t.Errorf("left: %v, want the data alone", left)
	}
	for name, c := range map[string]struct {
		f    fault
		want int
	}{"lost": {doReset, s3compat.MaxTries}, "refused": {sayDenied, 1}} {
		p.set(func(r *request) fault {
			if isData(r) {
				return c.f
			}
			return pass
		})
		if err := s.Put(t.Context(), f, "other", bytes.NewReader(pattern(20_000)), nil); err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Errorf("%s: got %v, want an error that says that nothing happened", name, err)
		}
		wantOnce(name, names(), c.want)
	}
	if left := objects(t, srv, "p/invoices/d/"); len(left) != 1 {
		t.Errorf("left: %v, want the data alone", left)
	}
}

// A connection may go silent without being closed, as behind a gateway that has
// forgotten it. The next one works.
func TestRequestsOnAConnectionThatWentSilentAreSentAgain(t *testing.T) {
	t.Parallel()
	large := pattern(s3compat.MinPartSize + 10)
	for name, c := range map[string]struct {
		value []byte
		is    func(r *request) bool
	}{
		"register":  {[]byte("v"), conditional},
		"object":    {pattern(20_000), isData},
		"begin":     {large, func(r *request) bool { return strings.Contains(r.query, "uploads") }},
		"last part": {large, func(r *request) bool { return strings.Contains(r.query, "partNumber=2") }},
		"look":      {large, func(r *request) bool { return r.method == http.MethodHead }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, p, _ := wired(t, &s3compat.Options{AttemptTimeout: 2 * time.Second, SettleTimeout: within, PartSize: s3compat.MinPartSize})
			claim(t, s, by(alice, 5))
			p.next(c.is, silent)
			ctx, cancel := context.WithTimeout(t.Context(), within)
			defer cancel()
			wantErr(t, "put", s.Put(ctx, by(alice, 5), "k", bytes.NewReader(c.value), nil), nil)
			wantValue(t, s, "k", c.value)
		})
	}
}

// So it is with data that is read, and with all that a GC asks for.
func TestReadsAndGCOnAConnectionThatWentSilentGoOn(t *testing.T) {
	t.Parallel()
	s, p, srv := wired(t, &s3compat.Options{AttemptTimeout: 2 * time.Second, Grace: -1})
	claim(t, s, by(alice, 5))
	put(t, s, by(alice, 5), "k", pattern(20_000))
	ctx, cancel := context.WithTimeout(t.Context(), 3*within)
	defer cancel()
	p.next(func(r *request) bool { return strings.Contains(r.path, "/d/") }, silent)
	o, err := s.Get(ctx, resource, "k", nil)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(o.Body); err != nil || len(got) != 20_000 {
		t.Errorf("got %d bytes, %v", len(got), err)
	}
	_ = o.Body.Close()
	orphan(t, srv, "p/invoices/d/00000000000000000005/000000000003-ORPHAN")
	begin(t, srv, "p/invoices/d/00000000000000000005/000000000004-HALF")
	claim(t, s, by(bob, 6))
	s3compat.SetNow(s, func() time.Time { return time.Now().Add(time.Hour) })
	heard := map[string]bool{}
	p.set(func(r *request) fault {
		if kind := r.method + " " + r.query; !strings.HasSuffix(r.path, "/register") && !heard[kind] {
			heard[kind] = true
			return silent
		}
		return pass
	})
	got, err := s.GC(ctx, by(bob, 6))
	if want := (s3compat.Collected{Objects: 1, Bytes: 6, Uploads: 1}); err != nil || got != want || len(heard) != 4 {
		t.Errorf("gc: got %+v, %v after silence to %v, want %+v", got, err, heard, want)
	}
}

// What has failed is removed for as long as its caller waits, and hardly longer.
func TestPutWhoseContextHasEndedDoesNotWaitForItsCleanUp(t *testing.T) {
	t.Parallel()
	for name, size := range map[string]int{"object": 20_000, "in parts": s3compat.MinPartSize + 10} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, p, _ := wired(t, &s3compat.Options{PartSize: s3compat.MinPartSize})
			claim(t, s, by(alice, 5))
			ctx, cancel := context.WithCancel(t.Context())
			var ended time.Time
			p.set(func(r *request) fault {
				if !ended.IsZero() || isData(r) {
					if ended.IsZero() {
						ended = time.Now()
						cancel()
					}
					return silent
				}
				return pass
			})
			err := s.Put(ctx, by(alice, 5), "k", bytes.NewReader(pattern(size)), nil)
			late := time.Since(ended)
			wantErr(t, "put", err, context.Canceled)
			if late > s3compat.CleanUpWithin/2 {
				t.Errorf("put went on for %v", late)
			}
		})
	}
}

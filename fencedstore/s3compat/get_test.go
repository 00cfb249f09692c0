package s3compat_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/commit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestRanges(t *testing.T) {
	t.Parallel()
	s3test.BothServers(t, func(t *testing.T, srv s3test.Server) {
		t.Helper()
		s := s3test.Open(t, srv, &s3compat.Options{Prefix: s3test.FreshPrefix(), PartSize: s3compat.MinPartSize})
		s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
		for _, n := range []int{0, 10, 20_000, s3compat.MinPartSize + 10} {
			value := s3test.Pattern(n)
			s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", value)
			for _, r := range []s3compat.GetOptions{{}, {Offset: 3}, {Length: 4}, {Offset: 2, Length: 5}, {Offset: int64(n)}, {Length: int64(n)}, {Offset: int64(n) - 1, Length: 100}} {
				if r.Offset < 0 || r.Offset > int64(n) {
					continue
				}
				want := value[r.Offset:]
				if r.Length > 0 {
					want = want[:min(r.Length, int64(len(want)))]
				}
				o, err := s.Get(t.Context(), s3test.Resource, "k", &r)
				if err != nil {
					t.Fatalf("%d bytes, %+v: %v", n, r, err)
				}
				got, err := io.ReadAll(o.Body)
				_ = o.Body.Close()
				if err != nil || !bytes.Equal(got, want) || o.Size != int64(n) {
					t.Errorf("%d bytes, %+v: got %d bytes of %d, %v, want %d", n, r, len(got), o.Size, err, len(want))
				}
			}
			_, err := s.Get(t.Context(), s3test.Resource, "k", &s3compat.GetOptions{Offset: int64(n) + 1})
			s3test.WantErr(t, "behind the end", err, s3compat.ErrRange)
			if _, err := s.Get(t.Context(), s3test.Resource, "k", &s3compat.GetOptions{Offset: -1}); err == nil {
				t.Error("negative offset: got no error")
			}
		}
	})
}

func TestInfoIsWhatWasPut(t *testing.T) {
	t.Parallel()
	s3test.BothServers(t, func(t *testing.T, srv s3test.Server) {
		t.Helper()
		s := s3test.Open(t, srv, &s3compat.Options{Prefix: s3test.FreshPrefix()})
		f := s3test.By(s3test.Alice, 5)
		s3test.Claim(t, s, f)
		meta := map[string]string{"Äußerung": "größer", "plain": "x"}
		for _, n := range []int{10, 20_000} {
			began := time.Now().Add(-time.Second)
			opts := &s3compat.PutOptions{ContentType: "text/csv; charset=utf-8", Metadata: meta, Size: int64(n)}
			if err := s.Put(t.Context(), f, "k", bytes.NewReader(s3test.Pattern(n)), opts); err != nil {
				t.Fatal(err)
			}
			info, err := s.Head(t.Context(), s3test.Resource, "k")
			if err != nil {
				t.Fatal(err)
			}
			if info.ContentType != opts.ContentType || !maps.Equal(info.Metadata, meta) || info.Size != int64(n) ||
				info.FenceID != 5 || info.Key != "k" || len(info.SHA256) != 64 || info.Modified.Before(began) {
				t.Errorf("head: got %+v, want key k, fence 5, size %d, type %q, metadata %v, a SHA-256 of 64 digits, and a time from %v on",
					info, n, opts.ContentType, meta, began)
			}
			o := s3test.WantValue(t, s, "k", s3test.Pattern(n))
			if fmt.Sprint(o.Info) != fmt.Sprint(info) {
				t.Errorf("get: got %+v, want %+v", o.Info, info)
			}
		}
	})
}

func TestListIsSortedAndOfOneResource(t *testing.T) {
	t.Parallel()
	s := s3test.Open(t, s3test.NewFake(t), nil)
	other := fencedstore.Fence{Resource: "other", ID: 1, Holder: s3test.Alice}
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	s3test.Claim(t, s, other)
	for _, key := range []string{"b", "a/2", "a/1", "ä", "a"} {
		s3test.Put(t, s, s3test.By(s3test.Alice, 5), key, []byte(key))
	}
	s3test.Put(t, s, other, "a/3", []byte("x"))
	for prefix, want := range map[string]string{"": "[a a/1 a/2 b ä]", "a/": "[a/1 a/2]", "c": "[]"} {
		list, err := s.List(t.Context(), s3test.Resource, prefix)
		if err != nil {
			t.Fatal(err)
		}
		got := []string{}
		for _, info := range list {
			got = append(got, info.Key)
		}
		if fmt.Sprint(got) != want {
			t.Errorf("%q: got %v, want %s", prefix, got, want)
		}
	}
	if list, err := s.List(t.Context(), "nothing claimed", ""); err != nil || len(list) != 0 {
		t.Errorf("of nothing: got %v, %v; want an empty list and no error", list, err)
	}
}

func TestUpdateIsOneStep(t *testing.T) {
	t.Parallel()
	s3test.BothServers(t, func(t *testing.T, srv s3test.Server) {
		t.Helper()
		s := s3test.Open(t, srv, &s3compat.Options{Prefix: s3test.FreshPrefix()})
		ctx, f := t.Context(), s3test.By(s3test.Alice, 5)
		s3test.Claim(t, s, f)
		s3test.Put(t, s, f, "old", s3test.Pattern(50_000))
		s3test.Put(t, s, f, "gone", []byte("x"))
		before := version(t, s)
		failure := errors.New("half way")
		half := func(b *s3compat.Batch) error {
			err := errors.Join(b.Put(ctx, "new", bytes.NewReader(s3test.Pattern(60_000)), nil), b.Delete("gone"), b.Copy("old", "copy"))
			if err != nil {
				t.Error(err)
			}
			return failure
		}
		s3test.WantErr(t, "failed update", s.Update(ctx, f, half), failure)
		err := s.Update(ctx, f, func(b *s3compat.Batch) error { return b.Copy("absent", "copy") })
		s3test.WantErr(t, "copy of nothing", err, fencedstore.ErrNotFound)
		s3test.Panicked(t, func() {
			_ = s.Update(ctx, f, func(b *s3compat.Batch) error {
				_ = b.Put(ctx, "new", bytes.NewReader(s3test.Pattern(60_000)), nil)
				panic("on purpose")
			})
		})
		_ = s.Update(ctx, f, func(b *s3compat.Batch) error { _ = b.Delete(""); return nil })
		if after := version(t, s); after != before {
			t.Errorf("updates that failed have changed the register from %s to %s", before, after)
		}
		if n := len(s3test.Objects(t, srv, "")); n < 2 {
			t.Errorf("%d objects, want register and data at least", n)
		}
		var kept *s3compat.Batch
		err = s.Update(ctx, f, func(b *s3compat.Batch) error {
			kept = b
			return errors.Join(b.Clear(), b.Put(ctx, "a", strings.NewReader("1"), nil), b.Put(ctx, "b", bytes.NewReader(s3test.Pattern(60_000)), nil), b.Copy("b", "c"), b.Delete("a"))
		})
		s3test.WantErr(t, "update", err, nil)
		list, err := s.List(ctx, s3test.Resource, "")
		if err != nil || len(list) != 2 || list[0].Key != "b" || list[1].Key != "c" {
			t.Errorf("got %v, %v, want b and c", list, err)
		}
		s3test.WantValue(t, s, "c", s3test.Pattern(60_000))
		if err := kept.Delete("b"); err == nil {
			t.Error("a batch that has ended takes changes")
		}
	})
}

// A read error in the body must fail the Put, even if that error is io.ErrUnexpectedEOF or wraps
// io.EOF.
func TestBodyThatFailsLeavesNothing(t *testing.T) {
	t.Parallel()
	for name, failure := range map[string]error{
		"broken":         errors.New("the body broke"),
		"cut":            io.ErrUnexpectedEOF,
		"closed by peer": &url.Error{Op: "Get", URL: "http://source/", Err: io.EOF},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bodyFails(t, failure)
		})
	}
}

func bodyFails(t *testing.T, failure error) {
	t.Helper()
	s, p, srv := s3test.Wired(t, &s3compat.Options{PartSize: s3compat.MinPartSize})
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	for _, n := range []int{10, 100_000, 2*s3compat.MinPartSize + 1} {
		p.Take()
		body := io.MultiReader(bytes.NewReader(s3test.Pattern(n)), failing{failure})
		s3test.WantErr(t, "put", s.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", body, nil), failure)
		aborted := 0
		for _, r := range p.Take() {
			if s3test.Conditional(r) {
				t.Errorf("%d bytes: the register was written", n)
			}
			if r.Method == http.MethodDelete && strings.Contains(r.Query, "uploadId") {
				aborted++
			}
		}
		if large := n > s3compat.MinPartSize; large != (aborted == 1) {
			t.Errorf("%d bytes: %d uploads aborted", n, aborted)
		}
	}
	if left := s3test.Objects(t, srv, "p/invoices/d/"); len(left) != 0 {
		t.Errorf("left behind: %v", left)
	}
}

type failing struct{ err error }

func (f failing) Read([]byte) (int, error) { return 0, f.err }

// The value is replaced and garbage-collected just after Get has read the register. Get must read
// the register again, and return the new value.
func TestReaderFollowsDataThatWasReplaced(t *testing.T) {
	t.Parallel()
	s, p, srv := s3test.Wired(t, nil)
	writer := s3test.Open(t, srv, &s3compat.Options{Prefix: "p", Grace: -1})
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, writer, f)
	s3test.Put(t, writer, f, "k", s3test.Pattern(50_000))
	p.Next(func(r *s3test.Request) bool {
		return r.Method == http.MethodGet && strings.HasSuffix(r.Path, "/register")
	}, s3test.Stall)
	p.After(func() {
		s3test.Put(t, writer, f, "k", s3test.Pattern(50_001))
		collected(t, writer, f, s3compat.Collected{Objects: 1, Bytes: 50_000})
	})
	s3test.WantValue(t, s, "k", s3test.Pattern(50_001))
}

func TestDataThatIsMissingOrChangedIsCorrupt(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(resp *s3test.Response){
		"missing": func(resp *s3test.Response) {
			resp.Status, resp.Body = 404, []byte("<Error><Code>NoSuchKey</Code></Error>")
			resp.Header.Del("Content-Length")
		},
		"other byte": func(resp *s3test.Response) { resp.Body[100]++ },
		"shorter":    func(resp *s3test.Response) { resp.Body = resp.Body[:1000]; resp.Header.Set("Content-Length", "1000") },
		"longer": func(resp *s3test.Response) {
			resp.Body = append(resp.Body, 0)
			resp.Header.Set("Content-Length", "50001")
		},
		"of another": func(resp *s3test.Response) { resp.Header.Set("X-Amz-Meta-Fence-Id", "4") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, p, _ := s3test.Wired(t, nil)
			s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
			s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", s3test.Pattern(50_000))
			p.Alter(func(r *s3test.Request, resp *s3test.Response) {
				if r.Method == http.MethodGet && strings.Contains(r.Path, "/d/") {
					change(resp)
				}
			})
			o, err := s.Get(t.Context(), s3test.Resource, "k", nil)
			if err == nil {
				_, err = io.ReadAll(o.Body)
				_, again := o.Body.Read(make([]byte, 1))
				s3test.WantErr(t, "read again", again, s3compat.ErrCorrupt)
				_ = o.Body.Close()
			}
			s3test.WantErr(t, "get", err, s3compat.ErrCorrupt)
		})
	}
}

// A caller that knows the size may read exactly that many bytes, and never see io.EOF. So the
// checksum must be verified with the last byte.
func TestWrongBytesAreNoticedBeforeTheEndIsRead(t *testing.T) {
	t.Parallel()
	const size = 50_000
	s, p, _ := s3test.Wired(t, nil)
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", s3test.Pattern(size))
	p.Alter(func(r *s3test.Request, resp *s3test.Response) {
		if r.Method == http.MethodGet && strings.Contains(r.Path, "/d/") {
			resp.Body[100]++
		}
	})
	for _, opts := range []s3compat.GetOptions{{}, {Length: size}} {
		o, err := s.Get(t.Context(), s3test.Resource, "k", &opts)
		if err != nil {
			t.Fatal(err)
		}
		_, err = io.ReadFull(o.Body, make([]byte, size))
		s3test.WantErr(t, fmt.Sprintf("read of %+v", opts), err, s3compat.ErrCorrupt)
		_ = o.Body.Close()
	}
}

func TestRangeThatIsAnotherOneIsCorrupt(t *testing.T) {
	t.Parallel()
	value := s3test.Pattern(50_000)
	for name, change := range map[string]func(resp *s3test.Response){
		"shifted": func(resp *s3test.Response) {
			resp.Body = bytes.Clone(value[101:201])
			resp.Header.Set("Content-Range", "bytes 101-200/50000")
		},
		"of a shorter value": func(resp *s3test.Response) { resp.Header.Set("Content-Range", "bytes 100-199/200") },
		"all of it": func(resp *s3test.Response) {
			resp.Status, resp.Body = http.StatusOK, bytes.Clone(value)
			resp.Header.Del("Content-Range")
			resp.Header.Set("Content-Length", "50000")
		},
		"cut": func(resp *s3test.Response) { resp.Body = resp.Body[:50]; resp.Header.Set("Content-Length", "50") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, p, _ := s3test.Wired(t, nil)
			s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
			s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", value)
			p.Alter(func(r *s3test.Request, resp *s3test.Response) {
				if r.Method == http.MethodGet && strings.Contains(r.Path, "/d/") {
					change(resp)
				}
			})
			o, err := s.Get(t.Context(), s3test.Resource, "k", &s3compat.GetOptions{Offset: 100, Length: 100})
			if err == nil {
				_, err = io.ReadAll(o.Body)
				_ = o.Body.Close()
			}
			s3test.WantErr(t, "get", err, s3compat.ErrCorrupt)
		})
	}
}

func TestRegisterThatIsNotWhatWasWrittenIsRefused(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(resp *s3test.Response){
		"flipped bit":      func(resp *s3test.Response) { resp.Body[len(resp.Body)-1] ^= 1 },
		"flipped checksum": func(resp *s3test.Response) { resp.Body[len("fenced-register 1 sha256=")] ^= 1 },
		"cut": func(resp *s3test.Response) {
			resp.Body = resp.Body[:len(resp.Body)/2]
			resp.Header.Del("Content-Length")
		},
		"empty":              func(resp *s3test.Response) { resp.Body = nil; resp.Header.Del("Content-Length") },
		"another's":          func(resp *s3test.Response) { resp.Body = []byte("hello\nworld\n"); resp.Header.Del("Content-Length") },
		"headers of another": func(resp *s3test.Response) { resp.Header.Set("X-Amz-Meta-Write-Id", "ANOTHER") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, p, srv := s3test.Wired(t, nil)
			f := s3test.By(s3test.Alice, 5)
			s3test.Claim(t, s, f)
			s3test.Put(t, s, f, "k", []byte("value"))
			p.Alter(func(r *s3test.Request, resp *s3test.Response) {
				if r.Method == http.MethodGet {
					change(resp)
				}
			})
			_, err := s.Get(t.Context(), s3test.Resource, "k", nil)
			s3test.WantErr(t, "get", err, s3compat.ErrCorrupt)
			fresh := openAfter(t, p, srv)
			s3test.WantErr(t, "put", fresh.Put(t.Context(), f, "k", strings.NewReader("x"), nil), s3compat.ErrCorrupt)
			s3test.WantErr(t, "claim", fresh.Claim(t.Context(), s3test.By(s3test.Bob, 6)), s3compat.ErrCorrupt)
			// If the damage is transient, Get retries and succeeds.
			left := 2
			p.Alter(func(r *s3test.Request, resp *s3test.Response) {
				if r.Method == http.MethodGet && left > 0 {
					left--
					change(resp)
				}
			})
			s3test.WantValue(t, s, "k", []byte("value"))
		})
	}
}

// openAfter opens a Store through p, and suspends p's altering of responses during Open.
func openAfter(t *testing.T, p *s3test.Proxy, srv s3test.Server) *s3compat.Store {
	t.Helper()
	p.Mu.Lock()
	reply := p.Reply
	p.Reply = nil
	p.Mu.Unlock()
	s := s3test.Open(t, srv.Via(p.URL), &s3compat.Options{Prefix: "p"})
	p.Alter(reply)
	return s
}

func TestRegisterOfALaterReleaseIsLeftAlone(t *testing.T) {
	t.Parallel()
	s, p, _ := s3test.Wired(t, nil)
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	p.Alter(func(r *s3test.Request, resp *s3test.Response) {
		if r.Method == http.MethodGet {
			resp.Body = []byte("fenced-register 5 something=new\nand so on\n")
			resp.Header.Del("Content-Length")
		}
	})
	_, err := s.Get(t.Context(), s3test.Resource, "k", nil)
	s3test.WantErr(t, "get", err, s3compat.ErrVersion)
	p.Take()
	s3test.WantErr(t, "claim", s.Claim(t.Context(), s3test.By(s3test.Bob, 6)), s3compat.ErrVersion)
	for _, r := range p.Take() {
		if s3test.Conditional(r) {
			t.Error("it was written over")
		}
	}
}

func TestRegisterThatIsGoneOrOlderIsNotMadeAnew(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	s := s3test.Open(t, srv, &s3compat.Options{Prefix: "p"})
	n := naive{t: t, api: srv.Client(), srv: srv, dir: "p/invoices/"}
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, f)
	old, _ := n.get("register")
	s3test.Put(t, s, f, "k", []byte("v"))
	n.delete("register")
	s3test.WantErr(t, "put", s.Put(t.Context(), f, "k", strings.NewReader("w"), nil), s3compat.ErrRegisterGone)
	s3test.WantErr(t, "claim", s.Claim(t.Context(), s3test.By(s3test.Bob, 6)), s3compat.ErrRegisterGone)
	if left := s3test.Objects(t, srv, "p/invoices/register"); len(left) != 0 {
		t.Error("the register was made anew")
	}
	n.mustPut("register", old, "5", "")
	s3test.WantErr(t, "put over an older one", s.Put(t.Context(), f, "k", strings.NewReader("w"), nil), s3compat.ErrRegisterGone)
	s3test.WantErr(t, "claim over an older one", s.Claim(t.Context(), s3test.By(s3test.Bob, 6)), s3compat.ErrRegisterGone)
}

// For an If-Match write to a deleted object, some servers answer 412, others 404. Both must end in
// ErrRegisterGone.
func TestRegisterThatIsGoneHoweverTheStorePutsIt(t *testing.T) {
	t.Parallel()
	for code, status := range map[string]int{"PreconditionFailed": http.StatusPreconditionFailed, "NoSuchKey": http.StatusNotFound} {
		for name, write := range map[string]func(s *s3compat.Store) error{
			"put": func(s *s3compat.Store) error {
				return s.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader("v"), nil)
			},
			"claim": func(s *s3compat.Store) error { return s.Claim(t.Context(), s3test.By(s3test.Bob, 6)) },
		} {
			t.Run(name+", "+code, func(t *testing.T) {
				t.Parallel()
				s, p, srv := s3test.Wired(t, nil)
				s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
				p.Take()
				p.Next(s3test.Conditional, s3test.Hold)
				p.After(func() { s3test.Remove(t, srv, "p/invoices/register") })
				p.Alter(func(r *s3test.Request, resp *s3test.Response) {
					if s3test.Conditional(r) && resp.Status == http.StatusPreconditionFailed {
						resp.Status, resp.Body = status, []byte("<Error><Code>"+code+"</Code></Error>")
						resp.Header = http.Header{"Content-Type": {"application/xml"}}
					}
				})
				err := write(s)
				s3test.WantErr(t, name, err, s3compat.ErrRegisterGone)
				if errors.Is(err, fencedstore.ErrUnknownOutcome) {
					t.Errorf("got %v, but nothing can have been written", err)
				}
				writes := 0
				for _, r := range p.Take() {
					if s3test.Conditional(r) {
						writes++
					}
				}
				if left := s3test.Objects(t, srv, "p/invoices/register"); writes != 1 || len(left) != 0 {
					t.Errorf("%d writes and the registers %v, want 1 write and no register", writes, left)
				}
			})
		}
	}
}

// This is a documented limitation: a new process cannot tell that the register was deleted, for
// example by a lifecycle rule. It therefore accepts a stale fence.
func TestNewProcessStartsFromNothingWhenTheRegisterIsGone(t *testing.T) {
	t.Parallel()
	srv, opts := s3test.NewFake(t), &s3compat.Options{Prefix: "p"}
	s3test.Claim(t, s3test.Open(t, srv, opts), s3test.By(s3test.Bob, 6))
	s3test.WantErr(t, "older claim", s3test.Open(t, srv, opts).Claim(t.Context(), s3test.By(s3test.Alice, 5)), fencedstore.ErrStale)
	s3test.Remove(t, srv, "p/invoices/register")
	s3test.Claim(t, s3test.Open(t, srv, opts), s3test.By(s3test.Alice, 5))
}

// A Store must notice a deleted register even after evicting that register from its cache.
func TestRegisterThatIsGoneIsNotedAfterWorkOnManyOthers(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	srv := s3test.NewFake(t)
	s := s3test.Open(t, srv, &s3compat.Options{Prefix: "p"})
	s3test.Claim(t, s, s3test.By(s3test.Bob, 6))
	for n := range commit.MaxCached + 10 {
		s3test.Claim(t, s, fencedstore.Fence{Resource: fmt.Sprint(n), ID: 1, Holder: s3test.Bob})
	}
	s3test.Remove(t, srv, "p/invoices/register")
	s3test.WantErr(t, "older claim", s.Claim(t.Context(), s3test.By(s3test.Alice, 5)), s3compat.ErrRegisterGone)
	s3test.WantErr(t, "list", s3test.Second(s.List(t.Context(), s3test.Resource, "")), s3compat.ErrRegisterGone)
}

func TestErrorsSayWhere(t *testing.T) {
	t.Parallel()
	s, _, _ := s3test.Wired(t, nil)
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, s3test.By(s3test.Bob, 6))
	for op, err := range map[string]error{
		"claim":         s.Claim(t.Context(), f),
		"put":           s.Put(t.Context(), f, "k", strings.NewReader("v"), nil),
		"delete":        s.Delete(t.Context(), f, "k"),
		"copy":          s.Copy(t.Context(), f, "k", "l"),
		"update":        s.Update(t.Context(), f, func(*s3compat.Batch) error { return nil }),
		"gc":            s3test.Second(s.GC(t.Context(), f)),
		"commit upload": s.CommitUpload(t.Context(), f, "k", "d/00000000000000000005/000000000001-A", nil),
	} {
		e, ok := errors.AsType[*s3compat.Error](err)
		if !ok || e.Op != op || e.Bucket != "tests" || e.Key != "p/invoices/register" || e.Fence != f {
			t.Errorf("%s: got %+v, want op, bucket, key and fence", op, e)
		}
		s3test.WantErr(t, op, err, fencedstore.ErrStale)
		if text := fmt.Sprintf("%v %+v", err, err); strings.Contains(text, s3test.Alice) || !strings.Contains(text, "p/invoices/register") {
			t.Errorf("%s: got %s, want a text with p/invoices/register and without the holder", op, text)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := s.Get(ctx, s3test.Resource, "k", nil)
	s3test.WantErr(t, "get", err, context.Canceled)
	_, err = s.Get(t.Context(), s3test.Resource, "", nil)
	s3test.WantErr(t, "no key", err, s3compat.ErrInvalidKey)
	s3test.WantErr(t, "no key", err, fencedstore.ErrInvalidArgument)
	_, err = s.Get(t.Context(), "", "k", nil)
	s3test.WantErr(t, "no resource", err, fencedstore.ErrInvalidFence)
}

// The error of a Batch method appears exactly once in Update's error, whether or not the callback
// returns it.
func TestMisuseOfABatchIsToldOnce(t *testing.T) {
	t.Parallel()
	s, f := s3test.Open(t, s3test.NewFake(t), nil), s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, f)
	before := version(t, s)
	broken := errors.New("the body broke")
	for text, fn := range map[string]func(b *s3compat.Batch) error{
		"the key is empty": func(b *s3compat.Batch) error { return b.Delete("") },
		"the body broke":   func(b *s3compat.Batch) error { return b.Put(t.Context(), "k", failing{broken}, nil) },
		"body is nil":      func(b *s3compat.Batch) error { return b.Put(t.Context(), "k", nil, nil) },
		"key is empty":     func(b *s3compat.Batch) error { return fmt.Errorf("wrapped: %w", b.Copy("", "k")) },
	} {
		err := s.Update(t.Context(), f, fn)
		if err == nil || strings.Count(err.Error(), text) != 1 {
			t.Errorf("returned: got %v, want %q once", err, text)
		}
		err = s.Update(t.Context(), f, func(b *s3compat.Batch) error { _ = fn(b); return nil })
		if err == nil || strings.Count(err.Error(), text) != 1 {
			t.Errorf("ignored: got %v, want %q once", err, text)
		}
		err = s.Update(t.Context(), f, func(b *s3compat.Batch) error { _ = fn(b); return io.EOF })
		if !errors.Is(err, io.EOF) || strings.Count(err.Error(), text) != 1 {
			t.Errorf("beside another error: got %v, want both", err)
		}
	}
	err := s.Put(t.Context(), f, "k", nil, nil)
	if bad, ok := errors.AsType[*fencedstore.ArgumentError](err); !ok || bad.Name != "body" {
		t.Errorf("put of nil: got %v, want an *ArgumentError", err)
	}
	if after := version(t, s); after != before {
		t.Errorf("the register went from %s to %s", before, after)
	}
}

func version(t *testing.T, s *s3compat.Store) string {
	t.Helper()
	r, err := s3compat.ReadRegister(t.Context(), s, s3test.Resource)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint(r.Seq, " ", r.Write)
}

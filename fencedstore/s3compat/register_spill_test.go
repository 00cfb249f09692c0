package s3compat_test

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

func wantMany(t *testing.T, s *s3compat.Store, want int) {
	t.Helper()
	list, err := s.List(t.Context(), s3test.Resource, "statements/")
	if err != nil || len(list) != want {
		t.Errorf("got %d keys, %v, want %d", len(list), err, want)
	}
}

func wantFormat(t *testing.T, srv s3test.Server, dir string, version int) {
	t.Helper()
	register, _ := naive{t: t, api: srv.Client(), srv: srv, dir: dir}.get("register")
	if head := fmt.Sprintf("fenced-register %d ", version); !strings.HasPrefix(register, head) {
		t.Errorf("got a register that begins with %.20s, want %s", register, head)
	}
}

func TestEntriesThatDoNotFitTheRegisterObeyTheSameRules(t *testing.T) {
	t.Parallel()
	s3test.BothServers(t, func(t *testing.T, srv s3test.Server) {
		t.Helper()
		prefix := s3test.FreshPrefix()
		opts := &s3compat.Options{MaxVersion: 2, Prefix: prefix}
		a, b := s3test.Open(t, srv, opts), s3test.Open(t, srv, opts)
		dir := prefix + "/invoices/"
		s3test.Claim(t, a, s3test.By(s3test.Alice, 5))
		s3test.Fill(t, a, s3test.By(s3test.Alice, 5))
		wantFormat(t, srv, dir, 2)
		s3test.WantValue(t, b, s3test.ManyKey(s3test.Many-1), fmt.Append(nil, s3test.Many-1))
		s3test.Put(t, a, s3test.By(s3test.Alice, 5), "k", []byte("more"))
		s3test.Claim(t, b, s3test.By(s3test.Bob, 6))
		s3test.WantErr(t, "older put", a.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader("x"), nil), fencedstore.ErrStale)
		s3test.WantErr(t, "older gc", s3test.Second(a.GC(t.Context(), s3test.By(s3test.Alice, 5))), fencedstore.ErrStale)
		wantMany(t, b, s3test.Many)
		s3test.Put(t, b, s3test.By(s3test.Bob, 6), "large", s3test.Pattern(20_000))
		s3test.WantValue(t, a, "large", s3test.Pattern(20_000))
		s3test.WantValue(t, a, "k", []byte("more"))

		s3compat.SetNow(b, func() time.Time { return time.Now().Add(2 * time.Hour) })
		got, err := b.GC(t.Context(), s3test.By(s3test.Bob, 6))
		// Each of the two Puts has replaced the manifest, so two old manifests are garbage.
		if err != nil || got.Objects != 2 || got.Waiting != 0 {
			t.Errorf("gc: got %+v, %v, want two objects", got, err)
		}
		if left := s3test.Objects(t, srv, dir+"d/"); len(left) != 2 {
			t.Errorf("left: %v, want the entries and a value", left)
		}
		wantMany(t, a, s3test.Many)
		err = b.Update(t.Context(), s3test.By(s3test.Bob, 6), func(b *s3compat.Batch) error {
			return errors.Join(b.Clear(), b.Put(t.Context(), "k", strings.NewReader("last"), nil))
		})
		s3test.WantErr(t, "clear", err, nil)
		wantFormat(t, srv, dir, 1)
		s3test.WantValue(t, a, "k", []byte("last"))
		if got, err := b.GC(t.Context(), s3test.By(s3test.Bob, 6)); err != nil || got.Waiting != 2 {
			t.Errorf("gc: got %+v, %v, want entries and value to wait", got, err)
		}
	})
}

func TestRequestsWithEntriesThatDoNotFitTheRegister(t *testing.T) {
	t.Parallel()
	s, p, srv := s3test.Wired(t, &s3compat.Options{MaxVersion: 2})
	const read, entries, swap = "GET invoices/register GetObject", "PUT invoices/d PutObject", "PUT invoices/register PutObject If-Match"
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	p.Take()
	s3test.Fill(t, s, s3test.By(s3test.Alice, 5))
	wantLines(t, "update", p, entries, swap)
	s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", []byte("v"))
	wantLines(t, "put", p, entries, swap)
	s3test.WantValue(t, s, "k", []byte("v"))
	wantLines(t, "get", p, read)                 // the manifest is cached
	s3test.Claim(t, s, s3test.By(s3test.Bob, 6)) // a claim does not read the manifest
	wantLines(t, "claim", p, read, swap)
	fresh := s3test.Open(t, srv.Via(p.URL), &s3compat.Options{MaxVersion: 2, Prefix: "p"})
	p.Take()
	s3test.Put(t, fresh, s3test.By(s3test.Bob, 6), "k", []byte("w"))
	wantLines(t, "put of another process", p, read, "GET invoices/d GetObject", entries, swap)
	s3test.WantErr(t, "older put", s.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader("x"), nil), fencedstore.ErrStale)
	wantLines(t, "refused put", p, read)
}

// A claim can enlarge the register, the S3 object that holds the fence and the keys. At its size
// limit, a claim must move the keys to a separate object rather than fail.
func TestRegisterThatIsFullIsClaimed(t *testing.T) {
	t.Parallel()
	s, _, srv := s3test.Wired(t, &s3compat.Options{MaxVersion: 2})
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	n := naive{t: t, api: srv.Client(), srv: srv, dir: "p/invoices/"}
	room := func() int { register, _ := n.get("register"); return s3compat.MaxRegister - len(register) }
	keys := 0
	add := func(count, size int) {
		t.Helper()
		opts := &s3compat.PutOptions{Metadata: map[string]string{"m": strings.Repeat("x", size)}}
		err := s.Update(t.Context(), s3test.By(s3test.Alice, 5), func(b *s3compat.Batch) error {
			for range count {
				keys++
				if err := b.Put(t.Context(), fmt.Sprint(keys), strings.NewReader(""), opts); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	const about = 300 // approximate overhead of an entry or a commit, in bytes
	for room() > 2*about {
		add(max(1, room()/(2000+about)), min(2000, room()-about))
	}
	wantFormat(t, srv, "p/invoices/", 1)
	for id := range int64(30) { // each claim adds a write ID to the register, up to 64
		s3test.Claim(t, s, s3test.By(s3test.Bob, 6+id))
	}
	wantFormat(t, srv, "p/invoices/", 2)
	list, err := s.List(t.Context(), s3test.Resource, "")
	if err != nil || len(list) != keys {
		t.Errorf("got %d keys, %v, want %d", len(list), err, keys)
	}
}

// With many keys, a commit first uploads the key list as a new object. If the commit fails, the
// Store must delete that object, unless the outcome is unknown.
func TestEntriesOfACommitThatFailed(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for _, c := range []struct {
		name string
		f    s3test.Fault
		want error
		left int
	}{
		{"refused", s3test.SayDenied, nil, 1},
		{"unknown", s3test.SayReset, fencedstore.ErrUnknownOutcome, 2},
		{"reply lost", s3test.DoReset, fencedstore.ErrUnknownOutcome, 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s, p, srv := s3test.Wired(t, &s3compat.Options{MaxVersion: 2})
			f := s3test.By(s3test.Alice, 5)
			s3test.Claim(t, s, f)
			s3test.Fill(t, s, f)
			hasty := s3test.Open(t, srv.Via(p.URL), &s3compat.Options{MaxVersion: 2, Prefix: "p", SettleTimeout: s3test.Briefly})
			_, err := hasty.List(t.Context(), s3test.Resource, "")
			s3test.WantErr(t, "list", err, nil)
			sent := false
			p.Set(func(r *s3test.Request) s3test.Fault {
				switch {
				case s3test.Conditional(r):
					sent = true
					return c.f
				case sent && c.want != nil: // keep the Store from reading the outcome back
					return s3test.SayReset
				}
				return s3test.Pass
			})
			if err := hasty.Put(t.Context(), f, "k", strings.NewReader("v"), nil); err == nil || c.want != nil && !errors.Is(err, c.want) {
				t.Errorf("put: got %v, want %v", err, c.want)
			}
			p.Set(nil)
			if left := s3test.Objects(t, srv, "p/invoices/d/"); len(left) != c.left {
				t.Errorf("left: %v, want %d", left, c.left)
			}
			wantMany(t, s, s3test.Many)
		})
	}
}

// The manifest is replaced and garbage-collected just after Get has read the register. Get must
// start over with the new register.
func TestReaderFollowsEntriesThatWereReplaced(t *testing.T) {
	t.Parallel()
	s, p, srv := s3test.Wired(t, &s3compat.Options{MaxVersion: 2, AttemptTimeout: time.Hour})
	writer := s3test.Open(t, srv, &s3compat.Options{MaxVersion: 2, Prefix: "p", Grace: -1})
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, writer, f)
	s3test.Fill(t, writer, f)
	p.Next(func(r *s3test.Request) bool {
		return r.Method == http.MethodGet && strings.HasSuffix(r.Path, "/register")
	}, s3test.Stall)
	p.After(func() {
		s3test.Put(t, writer, f, "k", []byte("new"))
		if got, err := writer.GC(t.Context(), f); err != nil || got.Objects != 1 {
			t.Errorf("gc: got %+v, %v, want the old entries", got, err)
		}
	})
	s3test.WantValue(t, s, "k", []byte("new"))
}

// The key list is a separate object here, and reading it fails with 500. Calls must not report it
// as lost.
func TestEntriesThatCannotBeReadAreNotMissing(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	s, p, srv := s3test.Wired(t, &s3compat.Options{MaxVersion: 2, CacheSize: -1, SettleTimeout: s3test.Briefly})
	writer := s3test.Open(t, srv, &s3compat.Options{MaxVersion: 2, Prefix: "p", Grace: -1})
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, writer, f)
	s3test.Fill(t, writer, f)
	isPage := func(r *s3test.Request) bool { return r.Method == http.MethodGet && strings.Contains(r.Path, "/d/") }
	for name, read := range map[string]func() error{
		"get":  func() error { _, err := s.Get(t.Context(), s3test.Resource, s3test.ManyKey(1), nil); return err },
		"list": func() error { _, err := s.List(t.Context(), s3test.Resource, ""); return err },
		"put":  func() error { return s.Put(t.Context(), f, "k", strings.NewReader("v"), nil) },
	} {
		p.Next(isPage, slices.Repeat([]s3test.Fault{s3test.Say500}, 100)...)
		s3test.NoVerdict(t, name, read())
		// Replace the key list just before the last retry. The call must start over and succeed.
		p.Next(isPage, append(slices.Repeat([]s3test.Fault{s3test.Say500}, bucket.MaxTries-1), s3test.Hold)...)
		p.After(func() {
			s3test.Put(t, writer, f, "k", []byte(name))
			s3test.WantErr(t, "gc", s3test.Second(writer.GC(t.Context(), f)), nil)
		})
		s3test.WantErr(t, name, read(), nil)
	}
}

func TestEntriesThatAreMissingOrChangedAreCorrupt(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for name, change := range map[string]func(resp *s3test.Response){
		"missing": func(resp *s3test.Response) {
			resp.Status, resp.Body = 404, []byte("<Error><Code>NoSuchKey</Code></Error>")
			resp.Header.Del("Content-Length")
		},
		"other byte": func(resp *s3test.Response) { resp.Body[100]++ },
		"shorter":    func(resp *s3test.Response) { resp.Body = resp.Body[:1000]; resp.Header.Set("Content-Length", "1000") },
		"longer": func(resp *s3test.Response) {
			resp.Body = append(bytes.Clone(resp.Body), 0)
			resp.Header.Del("Content-Length")
		},
		"empty": func(resp *s3test.Response) { resp.Body = nil; resp.Header.Set("Content-Length", "0") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, p, srv := s3test.Wired(t, &s3compat.Options{MaxVersion: 2})
			s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
			s3test.Fill(t, s, s3test.By(s3test.Alice, 5))
			fresh := s3test.Open(t, srv.Via(p.URL), &s3compat.Options{MaxVersion: 2, Prefix: "p"})
			p.Alter(func(r *s3test.Request, resp *s3test.Response) {
				if r.Method == http.MethodGet && strings.Contains(r.Path, "/d/") {
					change(resp)
				}
			})
			_, err := fresh.Get(t.Context(), s3test.Resource, s3test.ManyKey(1), nil)
			s3test.WantErr(t, "get", err, s3compat.ErrCorrupt)
			s3test.WantErr(t, "put", fresh.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader("x"), nil), s3compat.ErrCorrupt)
		})
	}
}

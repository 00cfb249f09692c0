package s3compat_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

// line formats a request for comparison in tests, without random object names and upload IDs.
func line(r *s3test.Request) string {
	path := strings.TrimPrefix(r.Path, "/tests/p/")
	if i := strings.Index(path, "/d/"); i >= 0 {
		path = path[:i+2]
	}
	query := r.Query
	if i := strings.Index(query, "uploadId="); i >= 0 {
		query = "uploadId"
	}
	condition := ""
	switch {
	case r.Header.Get("If-None-Match") != "":
		condition = " If-None-Match: " + r.Header.Get("If-None-Match")
	case r.Header.Get("If-Match") != "":
		condition = " If-Match"
	}
	return strings.TrimSpace(fmt.Sprint(r.Method, " ", path, " ", strings.TrimSuffix(strings.ReplaceAll(query, "x-id=", ""), "&"), condition))
}

func wantLines(t *testing.T, what string, p *s3test.Proxy, want ...string) {
	t.Helper()
	// Ignore the Store's background polls, whose number depends on timing.
	seen := slices.DeleteFunc(p.Take(), s3test.IsNoticeLook)
	got := make([]string, len(seen))
	for i, r := range seen {
		got[i] = line(r)
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%s: got\n%s\nwant\n%s", what, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestRequestsOfEachOperation(t *testing.T) {
	t.Parallel()
	s, p, srv := s3test.Wired(t, &s3compat.Options{PartSize: s3compat.MinPartSize})
	ctx, f := t.Context(), s3test.By(s3test.Alice, 5)
	const read, swap = "GET invoices/register GetObject", "PUT invoices/register PutObject If-Match"

	s3test.Claim(t, s, f)
	wantLines(t, "first claim", p, read, "PUT invoices/register PutObject If-None-Match: *")
	s3test.Claim(t, s, f)
	wantLines(t, "claim", p, read, swap)

	for _, key := range []string{"a", "b", "a"} {
		s3test.Put(t, s, f, key, []byte("small"))
		wantLines(t, "inline put", p, swap)
	}
	s3test.Put(t, s, f, "object", s3test.Pattern(100_000))
	wantLines(t, "object put", p, "PUT invoices/d PutObject", swap)
	s3test.Put(t, s, f, "large", s3test.Pattern(2*s3compat.MinPartSize+1))
	wantLines(t, "large put", p,
		"POST invoices/d uploads=", "PUT invoices/d uploadId", "PUT invoices/d uploadId", "PUT invoices/d uploadId",
		"POST invoices/d uploadId", "HEAD invoices/d", swap)

	s3test.WantValue(t, s, "a", []byte("small"))
	wantLines(t, "inline get", p, read)
	s3test.WantValue(t, s, "object", s3test.Pattern(100_000))
	wantLines(t, "object get", p, read, "GET invoices/d GetObject")
	if _, err := s.Head(ctx, s3test.Resource, "object"); err != nil {
		t.Error(err)
	}
	wantLines(t, "head", p, read)
	if _, err := s.List(ctx, s3test.Resource, ""); err != nil {
		t.Error(err)
	}
	wantLines(t, "list", p, read)
	if err := s.Copy(ctx, f, "large", "copy"); err != nil {
		t.Error(err)
	}
	wantLines(t, "copy", p, swap)
	if err := s.Delete(ctx, f, "copy"); err != nil {
		t.Error(err)
	}
	wantLines(t, "delete", p, swap)
	err := s.Update(ctx, f, func(b *s3compat.Batch) error {
		for _, key := range []string{"x", "y", "z"} {
			if err := b.Put(ctx, key, strings.NewReader(key), nil); err != nil {
				return err
			}
		}
		return b.Delete("a")
	})
	if err != nil {
		t.Error(err)
	}
	wantLines(t, "update of four keys", p, swap)

	fresh := s3test.Open(t, srv.Via(p.URL), &s3compat.Options{Prefix: "p"})
	p.Take()
	s3test.Put(t, fresh, f, "a", []byte("small"))
	wantLines(t, "inline put of another process", p, read, swap)
}

func TestConditionsOnTheWire(t *testing.T) {
	t.Parallel()
	s, p, srv := s3test.Wired(t, nil)
	f := s3test.By(s3test.Alice, 9007199254740993)
	s3test.Claim(t, s, f)
	create := p.Take()[1]
	if got := create.Header.Values("If-None-Match"); fmt.Sprint(got) != "[*]" {
		t.Errorf("create: If-None-Match: got %q, want one *", got)
	}
	if got := create.Header.Values("If-Match"); len(got) != 0 {
		t.Errorf("create: If-Match: got %q, want none", got)
	}
	etag := s3test.ETagOf(t, srv, "p/invoices/register")
	s3test.Put(t, s, f, "k", []byte("v"))
	swap := p.Take()[0]
	if got := swap.Header.Values("If-Match"); fmt.Sprintf("%q", got) != fmt.Sprintf("%q", []string{etag}) {
		t.Errorf("swap: If-Match: got %q, want [%q]", got, etag)
	}
	if got := swap.Header.Values("If-None-Match"); len(got) != 0 {
		t.Errorf("swap: If-None-Match: got %q, want none", got)
	}
	if got := swap.Header.Get("X-Amz-Meta-Fence-Id"); got != "9007199254740993" {
		t.Errorf("fence in the metadata: got %q, want 9007199254740993", got)
	}
	if got := swap.Header.Get("X-Amz-Meta-Write-Id"); got == "" || !bytes.Contains(swap.Body, []byte(`"write":"`+got+`"`)) {
		t.Errorf("write ID in the metadata: got %q, want that of the bytes", got)
	}
	for _, r := range []*s3test.Request{create, swap} {
		if bytes.Contains(r.Body, []byte(s3test.Alice)) {
			t.Error("the holder is on the wire; only its hash should be")
		}
		s3test.WantPlain(t, "conditional write", r)
	}
}

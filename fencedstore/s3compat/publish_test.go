package s3compat_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/iotest"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

// site is the fixture of the Publish tests: two Stores, and an S3 object that contains "old". Only
// alice has claimed a fence, and only her requests go through the proxy.
type site struct {
	t            *testing.T
	srv          s3test.Server
	prefix, key  string
	proxy        *s3test.Proxy
	alice, bob   *s3compat.Store
	older, newer fencedstore.Fence
}

func newSite(t *testing.T, one, two s3test.Server) *site {
	t.Helper()
	s := &site{t: t, srv: two, prefix: s3test.FreshPrefix(), proxy: s3test.NewProxy(t, one.URL)}
	opts := &s3compat.Options{Prefix: s.prefix, PartSize: s3compat.MinPartSize}
	s.alice, s.bob = s3test.Open(t, one.Via(s.proxy.URL), opts), s3test.Open(t, two, opts)
	s.reset()
	s3test.WantErr(t, "the write that probes", s.publish(s.alice, s.older, "old"), nil)
	s.reset()
	return s
}

func (s *site) reset() {
	s.t.Helper()
	s.proxy.Set(nil)
	s.key = s3test.FreshPrefix() + "/index.json"
	s.older, s.newer = s3test.By(s3test.Alice, 5), s3test.By(s3test.Bob, 6)
	s.older.Resource, s.newer.Resource = s.key, s.key
	s3test.Overwrite(s.t, s.srv, s.key, []byte("old"))
	s3test.Claim(s.t, s.alice, s.older)
	s.proxy.Take()
}

func eachSite(t *testing.T, test func(t *testing.T, s *site)) {
	t.Helper()
	t.Run("fake", func(t *testing.T) {
		t.Parallel()
		test(t, fakeSite(t))
	})
	t.Run("gateways", func(t *testing.T) {
		t.Parallel()
		one, two := s3test.NewGateways(t)
		test(t, newSite(t, one, two))
	})
}

func fakeSite(t *testing.T) *site {
	t.Helper()
	srv := s3test.NewFake(t)
	return newSite(t, srv, srv)
}

func (s *site) publish(store *s3compat.Store, f fencedstore.Fence, content string) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), s3test.Within)
	defer cancel()
	return store.Publish(ctx, f, s.key, strings.NewReader(content), nil)
}

func (s *site) content() string { return string(s3test.Download(s.t, s.srv, s.key)) }

func (s *site) want(what, content string) {
	s.t.Helper()
	if got := s.content(); got != content {
		s.t.Errorf("%s: the object has %.40q, want %.40q", what, got, content)
	}
}

func (s *site) uploads() []types.MultipartUpload {
	s.t.Helper()
	out, err := s.srv.Client().ListMultipartUploads(s.t.Context(), &s3.ListMultipartUploadsInput{Bucket: &s.srv.Bucket, Prefix: &s.key})
	if bucket.IsAbsent(err) {
		return nil
	}
	if err != nil {
		s.t.Fatal(err)
	}
	return out.Uploads
}

func (s *site) records() int {
	s.t.Helper()
	reg, err := s3compat.ReadRegister(s.t.Context(), s.bob, s.older.Resource)
	if err != nil {
		s.t.Fatal(err)
	}
	return len(reg.Publishing)
}

func (s *site) wantTidy(what string) {
	s.t.Helper()
	if uploads, records := len(s.uploads()), s.records(); uploads+records > 0 {
		s.t.Errorf("%s: %d uploads and %d records are left", what, uploads, records)
	}
}

// stepOf returns the name that r has in writeSteps, or "" for a background poll.
func stepOf(r *s3test.Request) string {
	switch {
	case s3test.IsNoticeLook(r):
		return ""
	case strings.HasSuffix(r.Path, "/register") && r.Method == http.MethodPut:
		return "commit"
	case r.Method == http.MethodPost && strings.Contains(r.Query, "uploadId"):
		return "complete"
	case r.Method == http.MethodPost:
		return "create"
	case r.Method == http.MethodPut:
		return "part"
	}
	return r.Method
}

func isCompletion(r *s3test.Request) bool { return stepOf(r) == "complete" }

// writeSteps are the requests that a small Publish sends, in order.
var writeSteps = []string{"commit", "HEAD", "create", "part", "commit", "complete", "HEAD", "commit"}

func stepsOf(requests []*s3test.Request) (steps []string) {
	for _, r := range requests {
		if step := stepOf(r); step != "" {
			steps = append(steps, step)
		}
	}
	return steps
}

// wantOnly checks that err matches class, and no other error that describes a write's outcome.
func wantOnly(t *testing.T, what string, err, class error) {
	t.Helper()
	s3test.WantErr(t, what, err, class)
	for _, other := range []error{fencedstore.ErrUnknownOutcome, fencedstore.ErrStale, s3compat.ErrContended} {
		if !errors.Is(class, other) && errors.Is(err, other) {
			t.Errorf("%s: got %v, which is also %v", what, err, other)
		}
	}
}

// served downloads an object. It omits the headers that differ between two writes of the same
// content.
func served(t *testing.T, srv s3test.Server, key string) (headers map[string]string, body []byte) {
	t.Helper()
	out, err := srv.Client().GetObject(t.Context(), &s3.GetObjectInput{Bucket: &srv.Bucket, Key: &key})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = out.Body.Close() }()
	if body, err = io.ReadAll(out.Body); err != nil {
		t.Fatal(err)
	}
	headers = map[string]string{
		"type": aws.ToString(out.ContentType), "encoding": aws.ToString(out.ContentEncoding), "length": fmt.Sprint(aws.ToInt64(out.ContentLength)),
		"disposition": aws.ToString(out.ContentDisposition), "cache": aws.ToString(out.CacheControl),
	}
	for name, value := range out.Metadata {
		headers["meta "+name] = value
	}
	delete(headers, "meta fenced-write")
	return headers, body
}

func TestPublishShowsWhatABarePutObjectShows(t *testing.T) {
	t.Parallel()
	all := s3compat.PublishOptions{
		ContentType: "text/csv; charset=utf-8", ContentEncoding: "br", CacheControl: "public, max-age=60",
		ContentDisposition: `attachment; filename="a b.csv"`, Metadata: map[string]string{"By": "night job", "x_1": "a=b&c"},
	}
	header := func(s string) *string {
		if s == "" {
			return nil
		}
		return &s
	}
	eachSite(t, func(t *testing.T, s *site) {
		t.Helper()
		for _, c := range []struct {
			name string
			size int
			opts s3compat.PublishOptions
		}{
			{"index.json", 1, s3compat.PublishOptions{}},
			{"index.json", 4 << 10, all}, // overwrites the previous case's object
			{"index.json", 9, s3compat.PublishOptions{ContentType: "text/plain"}},
			{"empty", 0, all},
			{`ü & <b>/100% "a+b"?#\`, 100, all},
			{"one part", s3compat.MinPartSize, s3compat.PublishOptions{Size: 3}},
			{"two parts", s3compat.MinPartSize + 1, all},
		} {
			body, o := s3test.Pattern(c.size), c.opts
			bare, fenced := s.key+"-bare/"+c.name, s.key+"-fenced/"+c.name
			_, err := s.srv.Client().PutObject(t.Context(), &s3.PutObjectInput{
				Bucket: &s.srv.Bucket, Key: &bare, Body: bytes.NewReader(body), Metadata: o.Metadata, CacheControl: header(o.CacheControl),
				ContentType: header(o.ContentType), ContentEncoding: header(o.ContentEncoding), ContentDisposition: header(o.ContentDisposition),
			})
			stream := iotest.HalfReader(bytes.NewReader(body)) // hides Len and Seek from Publish
			if err = cmp.Or(err, s.alice.Publish(t.Context(), s.older, fenced, stream, &o)); err != nil {
				t.Fatalf("%s: %v", c.name, err)
			}
			want, _ := served(t, s.srv, bare)
			got, gotBody := served(t, s.srv, fenced)
			if !reflect.DeepEqual(got, want) || !bytes.Equal(gotBody, body) {
				t.Errorf("%s: got %d bytes with %q, want %d with %q", c.name, len(gotBody), got, c.size, want)
			}
		}
		s.wantTidy("after the writes")
	})
}

func TestPublishReplacesAnObjectInEightRequests(t *testing.T) {
	t.Parallel()
	eachSite(t, func(t *testing.T, s *site) {
		t.Helper()
		copied := map[string]string{"Fenced-Write": "of the old object"}
		err := s.alice.Publish(t.Context(), s.older, s.key, strings.NewReader("new"), &s3compat.PublishOptions{Metadata: copied})
		s3test.WantErr(t, "publish", err, nil)
		s.want("after the write", "new")
		s.wantTidy("after the write")
		if got := stepsOf(s.proxy.Take()); !slices.Equal(got, writeSteps) || len(copied) != 1 {
			t.Errorf("got the requests %q and the metadata %q, want %q and no change", got, copied, writeSteps)
		}
	})
}

func TestPublishSendsTheStoresEncryptionAndACL(t *testing.T) {
	t.Parallel()
	s, p, _ := s3test.Wired(t, &s3compat.Options{SSEKMSKeyID: "alias/k", BucketKeyEnabled: true, ACL: types.ObjectCannedACLBucketOwnerFullControl})
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, f)
	s3test.WantErr(t, "publish", s.Publish(t.Context(), f, "k", strings.NewReader("v"), nil), nil)
	requests := p.Take()
	create := requests[slices.IndexFunc(requests, func(r *s3test.Request) bool { return r.Path == "/tests/k" && stepOf(r) == "create" })]
	for name, want := range map[string]string{
		"X-Amz-Server-Side-Encryption": "aws:kms", "X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id": "alias/k",
		"X-Amz-Server-Side-Encryption-Bucket-Key-Enabled": "true", "X-Amz-Acl": "bucket-owner-full-control",
	} {
		if got := create.Header.Get(name); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

func TestPublishRefusesBadInputBeforeAnyRequest(t *testing.T) {
	t.Parallel()
	s, p, srv := s3test.Wired(t, nil)
	ctx, f, body := t.Context(), s3test.By(s3test.Alice, 5), strings.NewReader("v")
	for _, key := range []string{"", "p", "p/invoices/register", "a/../p/x", "/a", "a/", "a//b", ".", "a\nb", "\xff", strings.Repeat("k", 1025)} {
		s3test.WantErr(t, fmt.Sprintf("key %.20q", key), s.Publish(ctx, f, key, body, nil), s3compat.ErrInvalidKey)
	}
	for _, opts := range []s3compat.PublishOptions{
		{ContentType: "a\r\nX: y"},
		{ContentEncoding: "\x00"},
		{ContentDisposition: "\xff"},
		{CacheControl: "\n"},
		{StorageClass: "GLACIER\n"},
		{Tagging: new("a=b\r\nX: y")},
		{Tagging: new("a=\xff")},
		{Tagging: new("share=100%")},
		{Tagging: new("a=b;c=d")},
		{Size: -1},
		{Metadata: map[string]string{"a b": "c"}},
		{Metadata: map[string]string{"": "c"}},
		{Metadata: map[string]string{"a": "\n"}},
		{Metadata: map[string]string{"a": strings.Repeat("v", 2000)}},
	} {
		s3test.WantErr(t, fmt.Sprintf("%.60v", opts), s.Publish(ctx, f, "k", body, &opts), fencedstore.ErrInvalidArgument)
	}
	s3test.WantErr(t, "no body", s.Publish(ctx, f, "k", nil, nil), fencedstore.ErrInvalidArgument)
	s3test.WantErr(t, "a nil file", s.Publish(ctx, f, "k", (*bytes.Buffer)(nil), nil), fencedstore.ErrInvalidArgument)
	s3test.WantErr(t, "no fence", s.Publish(ctx, fencedstore.Fence{}, "k", body, nil), fencedstore.ErrInvalidArgument)
	reader := s3test.Open(t, srv, &s3compat.Options{ReadOnly: true})
	s3test.WantErr(t, "read-only", reader.Publish(ctx, f, "k", body, nil), s3compat.ErrReadOnly)
	if sent := p.Take(); len(sent) > 0 {
		t.Errorf("%d requests were sent", len(sent))
	}
	s3test.WantErr(t, "before a claim", s.Publish(ctx, f, "prefix-like", body, nil), fencedstore.ErrNotClaimed)
}

type stalling func() error

func (fn stalling) Read([]byte) (int, error) { return 0, cmp.Or(fn(), io.EOF) }

func afterOnePart(fn stalling) io.Reader {
	return io.MultiReader(bytes.NewReader(make([]byte, s3compat.MinPartSize+1)), fn)
}

func TestPublishOfABrokenBodyLeavesNothing(t *testing.T) {
	t.Parallel()
	eachSite(t, func(t *testing.T, s *site) {
		t.Helper()
		err := s.alice.Publish(t.Context(), s.older, s.key, afterOnePart(func() error { return io.ErrUnexpectedEOF }), nil)
		wantOnly(t, "an error", err, io.ErrUnexpectedEOF)
		s.wantTidy("after an error")
		s3test.Panicked(t, func() {
			_ = s.alice.Publish(t.Context(), s.older, s.key, stalling(func() error { panic("broken") }), nil)
		})
		s.wantTidy("after a panic")
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		wantOnly(t, "a cancel", s.alice.Publish(ctx, s.older, s.key, stalling(func() error { cancel(); return nil }), nil), context.Canceled)
		s.want("after all three", "old")
		s3test.WantErr(t, "the next write", s.publish(s.alice, s.older, "new"), nil)
		s.wantTidy("after a cancel")
	})
}

func TestConcurrentPublishesTakeTurnsByKey(t *testing.T) {
	t.Parallel()
	eachSite(t, func(t *testing.T, s *site) {
		t.Helper()
		var wg sync.WaitGroup
		for i := range 6 {
			wg.Go(func() { s3test.WantErr(t, "one key", s.publish(s.alice, s.older, "new"), nil) })
			wg.Go(func() {
				s3test.WantErr(t, "own key", s.alice.Publish(t.Context(), s.older, fmt.Sprint(s.key, i), strings.NewReader(fmt.Sprint(i)), nil), nil)
			})
		}
		wg.Wait()
		s.want("afterwards", "new")
		s.wantTidy("afterwards")
		for i := range 6 {
			if got := string(s3test.Download(t, s.srv, fmt.Sprint(s.key, i))); got != fmt.Sprint(i) {
				t.Errorf("key %d has %q", i, got)
			}
		}
	})
}

func TestLaterPublishOfAnotherProcessWithTheSameFenceWins(t *testing.T) {
	t.Parallel()
	eachSite(t, func(t *testing.T, s *site) {
		t.Helper()
		err := s.alice.Publish(t.Context(), s.older, s.key, afterOnePart(func() error { return s.publish(s.bob, s.older, "later") }), nil)
		wantOnly(t, "the earlier write", err, s3compat.ErrContended)
		s.want("afterwards", "later")
		s.wantTidy("afterwards")
	})
}

func TestOtherCallsLeaveAnUnfinishedPublishAlone(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	ctx, f := t.Context(), s.older
	meanwhile := func() error {
		if err := s.bob.Put(ctx, f, "private", bytes.NewReader(s3test.Pattern(20_000)), nil); err != nil {
			return err
		}
		repaired, err := s.bob.Repair(ctx, f)
		if !reflect.DeepEqual(repaired, s3compat.Repaired{}) {
			t.Errorf("Repair has found %+v", repaired)
		}
		err = errors.Join(err, s3test.Second(s.bob.Head(ctx, f.Resource, "private")),
			s.bob.Update(ctx, f, (*s3compat.Batch).Clear), s3test.Second(s.bob.GC(ctx, f)))
		if list, _ := s.bob.List(ctx, f.Resource, ""); len(list) > 0 || s.records() != 1 || len(s.uploads()) != 1 {
			t.Errorf("got the keys %v, %d records and %d uploads, want no key and one of each", list, s.records(), len(s.uploads()))
		}
		return err
	}
	s.proxy.Next(isCompletion, s3test.Hold)
	s.proxy.After(func() { s3test.WantErr(t, "after the commit", meanwhile(), nil) })
	body := io.MultiReader(strings.NewReader("new"), stalling(func() error { return errors.Join(s.bob.Claim(ctx, f), meanwhile()) }))
	s3test.WantErr(t, "publish", s.alice.Publish(ctx, f, s.key, body, nil), nil)
	s.want("afterwards", "new")
	s.wantTidy("afterwards")
}

func TestProgramsThatNeverPublishKeepFormatRightsAndRequests(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	p := s3test.NewProxy(t, srv.URL)
	s, f := s3test.Open(t, srv.Via(p.URL), nil), s3test.By(s3test.Alice, 5)
	opened := p.Take()
	if completions := slices.DeleteFunc(slices.Clone(opened), func(r *s3test.Request) bool { return !isCompletion(r) }); len(completions) != 1 {
		t.Errorf("Open has sent %d completions, want only that of its own test", len(completions))
	}
	use := func(f fencedstore.Fence) []*s3test.Request {
		p.Take()
		s3test.Claim(t, s, f)
		s3test.Put(t, s, f, "k", []byte("v"))
		requests := p.Take()
		if got, want := stepsOf(requests), []string{"GET", "commit", "commit"}; !slices.Equal(got, want) {
			t.Errorf("fence %d: got the requests %q, want %q", f.ID, got, want)
		}
		stored := string(s3test.Download(t, srv, "fenced/invoices/register"))
		if !strings.HasPrefix(stored, "fenced-register 1 ") || strings.Contains(stored, "publishing") {
			t.Errorf("fence %d: the register is %s", f.ID, stored)
		}
		return requests
	}
	for _, r := range append(opened, use(f)...) {
		if !strings.HasPrefix(r.Path, "/tests/fenced/") && !strings.Contains(r.Query, "prefix=fenced") {
			t.Errorf("%s %s?%s lies outside the prefix", r.Method, r.Path, r.Query)
		}
	}
	s3test.WantErr(t, "publish", s.Publish(t.Context(), f, "k", strings.NewReader("v"), nil), nil)
	use(s3test.By(s3test.Bob, 6)) // the finished Publish has left nothing in the register
}

package s3compat_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/reusetest"
)

func wantListed(t *testing.T, s *s3compat.Store, want ...string) {
	t.Helper()
	list, err := s.List(t.Context(), s3test.Resource, "")
	got := make([]string, len(list))
	for i, info := range list {
		got[i] = info.Key
	}
	if err != nil || !slices.Equal(got, want) {
		t.Fatalf("got the keys %q, %v, want %q", got, err, want)
	}
}

// The caller overwrites the key's memory after Put, so the Store must cache a copy.
func TestCallerMayReuseTheKeyOfAPut(t *testing.T) {
	t.Parallel()
	for name, lockEach := range map[string]bool{"a lock for each request": true, "one long lock": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			srv := s3test.NewFake(t)
			s := s3test.Open(t, srv, nil)
			f := s3test.By(s3test.Alice, 5)
			s3test.Claim(t, s, f)
			// The padding splits the key index into pages, which stay cached even across claims.
			opts := &s3compat.PutOptions{Metadata: map[string]string{"padding": strings.Repeat("p", 2000)}}
			keys := make([]string, 50)
			for i := range keys {
				if lockEach {
					f.ID++
					s3test.Claim(t, s, f)
				}
				keys[i] = s3test.ManyKey(i)
				var buf testenv.Buffer
				s3test.WantErr(t, "Put", s.Put(t.Context(), f, buf.Lend(keys[i]), strings.NewReader(keys[i]), opts), nil)
				buf.Overwrite()
			}
			reader := s3test.Open(t, srv, nil)
			wantListed(t, reader, keys...)
			for _, key := range keys {
				s3test.WantValue(t, reader, key, []byte(key))
			}
		})
	}
}

func TestCallerMayReuseTheArgumentsOfABatch(t *testing.T) {
	t.Parallel()
	s := s3test.Open(t, s3test.NewFake(t), nil)
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, f)
	s3test.Put(t, s, f, "deleted", nil)
	value := s3test.Pattern(30_000)
	err := s.Update(t.Context(), f, func(b *s3compat.Batch) error {
		var buf testenv.Buffer
		defer buf.Overwrite()
		opts := &s3compat.PutOptions{ContentType: buf.Lend("text/csv"), Metadata: map[string]string{buf.Lend("by"): buf.Lend("alice")}}
		return errors.Join(
			b.Put(t.Context(), buf.Lend("original"), bytes.NewReader(value), opts),
			b.Copy(buf.Lend("original"), buf.Lend("copy")),
			b.Delete(buf.Lend("deleted")),
		)
	})
	s3test.WantErr(t, "Update", err, nil)
	wantListed(t, s, "copy", "original")
	wantCSVByAlice(t, s3test.WantValue(t, s, "copy", value))
}

func wantCSVByAlice(t *testing.T, o *s3compat.Object) {
	t.Helper()
	if o.ContentType != "text/csv" || !maps.Equal(o.Metadata, map[string]string{"by": "alice"}) {
		t.Errorf("got %q with %v, want text/csv by alice", o.ContentType, o.Metadata)
	}
}

func TestCallerMayReuseTheArgumentsOfCommitUpload(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	s := s3test.Open(t, srv, &s3compat.Options{Presigner: s3.NewPresignClient(srv.Client())})
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, f)
	value := s3test.Pattern(30_000)
	var buf testenv.Buffer
	err := s.CommitUpload(t.Context(), f, buf.Lend("upload"), buf.Lend(s3test.Uploaded(t, s).Name), &s3compat.UploadOptions{
		ContentType: buf.Lend("text/csv"),
		Metadata:    map[string]string{buf.Lend("by"): buf.Lend("alice")},
		SHA256:      buf.Lend(fmt.Sprintf("%x", sha256.Sum256(value))),
	})
	s3test.WantErr(t, "CommitUpload", err, nil)
	buf.Overwrite()
	// If the Store's cache still pointed into buf, this Put would write the garbled entry to S3.
	s3test.Put(t, s, f, "next", nil)
	wantCSVByAlice(t, s3test.WantValue(t, s, "upload", value))
}

func TestReusedResourceNameDoesNotMakeARegisterSeemGone(t *testing.T) {
	t.Parallel()
	s, h := s3test.OpenHooked(t, s3test.NewFake(t), nil)
	f := s3test.By(s3test.Alice, 5)
	var buf testenv.Buffer
	lent := reusetest.LendFence(&buf, f)
	s3test.Claim(t, s, lent)
	h.Put = func(*s3.PutObjectInput) func(error) error {
		buf.Overwrite() // change the resource name while Put uses its cache entry
		return nil
	}
	s3test.Put(t, s, f, "a", nil)
	s3test.Claim(t, s, lent) // after the overwrite, lent names a new resource
}

func TestReusedResourceNameDoesNotHideALostRegister(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	s3test.Claim(t, s3test.Open(t, srv, nil), s3test.By(s3test.Alice, 5))
	reader := s3test.Open(t, srv, nil)
	var buf testenv.Buffer
	s3test.WantErr(t, "first List", s3test.Second(reader.List(t.Context(), buf.Lend(s3test.Resource), "")), nil)
	buf.Overwrite()
	s3test.Remove(t, srv, "fenced/invoices/register")
	s3test.WantErr(t, "second List", s3test.Second(reader.List(t.Context(), s3test.Resource, "")), s3compat.ErrRegisterGone)
}

// Puts A and B share one commit, which uses A's fence. A's caller cancels, and overwrites the
// fence's memory. B must still succeed, even if the commit's reply is lost.
func TestCallerMayReuseItsFenceAfterLeavingASharedCommit(t *testing.T) {
	t.Parallel()
	s, h := s3test.OpenHooked(t, s3test.NewFake(t), nil)
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, f)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var buf testenv.Buffer
	enqueue := func(call func() error) <-chan error {
		before := s3compat.Queued(s, s3test.Resource)
		result := make(chan error, 1)
		go func() { result <- call() }()
		testenv.Eventually(t, s3test.Within, "a call to be queued", func() bool { return s3compat.Queued(s, s3test.Resource) > before })
		return result
	}
	var leaver, stayer <-chan error
	commits := 0
	h.Put = func(*s3.PutObjectInput) func(error) error {
		commits++
		switch commits {
		case 1:
			leaver = enqueue(s3test.Putting(ctx, s, reusetest.LendFence(&buf, f), buf.Lend("leaver")))
			stayer = enqueue(s3test.Putting(t.Context(), s, f, "stayer"))
		case 2:
			cancel()
			s3test.WantErr(t, "the canceled Put", <-leaver, fencedstore.ErrUnknownOutcome)
			buf.Overwrite()
			return func(error) error { return io.ErrUnexpectedEOF }
		}
		return nil
	}
	s3test.Put(t, s, f, "first", nil)
	s3test.WantErr(t, "the other Put", <-stayer, nil)
	s3test.Put(t, s, f, "last", nil)
	wantListed(t, s, "first", "last", "leaver", "stayer")
}

type waitingContext struct {
	context.Context //nolint:containedctx // it is a context

	once    sync.Once
	waiting chan struct{}
}

func (c *waitingContext) Done() <-chan struct{} {
	c.once.Do(func() { close(c.waiting) })
	return c.Context.Done()
}

func TestPublishesOfOneKeyTakeTurnsAfterTheFirstCallerReusesItsMemory(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	start := func(ctx context.Context, f fencedstore.Fence, key string) (*io.PipeWriter, <-chan error) {
		r, w := io.Pipe()
		result := make(chan error, 1)
		go func() {
			result <- s.alice.Publish(ctx, f, key, r, nil)
			_ = r.Close()
		}()
		return w, result
	}
	var buf testenv.Buffer
	firstBody, first := start(t.Context(), reusetest.LendFence(&buf, s.older), buf.Lend(s.key))
	_, _ = io.WriteString(firstBody, "first") // returns once the first Publish is reading its body
	queued := &waitingContext{Context: t.Context(), waiting: make(chan struct{})}
	secondBody, second := start(queued, s.older, s.key)
	<-queued.waiting
	_ = firstBody.Close()
	s3test.WantErr(t, "first Publish", <-first, nil)
	buf.Overwrite()
	_, _ = io.WriteString(secondBody, "second")

	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	err := s.alice.Publish(ctx, s.older, s.key, strings.NewReader("third"), nil)
	s3test.WantErr(t, "a Publish during the second", err, context.DeadlineExceeded)
	_ = secondBody.Close()
	s3test.WantErr(t, "second Publish", <-second, nil)
	if got := s3test.Download(t, s.srv, s.key); string(got) != "second" {
		t.Errorf("got the object %q, want second", got)
	}
}

// uploadKeeper retains the last CreateMultipartUpload input, like a transport that is still sending
// a canceled request.
type uploadKeeper struct {
	*s3.Client

	last *s3.CreateMultipartUploadInput
}

func (k *uploadKeeper) CreateMultipartUpload(ctx context.Context, in *s3.CreateMultipartUploadInput, opts ...func(*s3.Options)) (*s3.CreateMultipartUploadOutput, error) {
	k.last = in
	return k.Client.CreateMultipartUpload(ctx, in, opts...)
}

func TestCallerMayReuseTheOptionsOfOpenAndPublish(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	api := &uploadKeeper{Client: srv.Client()}
	var buf testenv.Buffer
	s, err := s3compat.Open(t.Context(), api, buf.Lend(srv.Bucket), &s3compat.Options{
		Prefix: buf.Lend("tenant"), ACL: types.ObjectCannedACL(buf.Lend("private")),
		ServerSideEncryption: types.ServerSideEncryption(buf.Lend("aws:kms")), SSEKMSKeyID: buf.Lend("key-1"),
	})
	if err != nil {
		t.Fatal(err)
	}
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, f)
	s3test.Put(t, s, f, "a", nil)
	err = s.Publish(t.Context(), f, "report", strings.NewReader("body"), &s3compat.PublishOptions{
		ContentType: buf.Lend("text/csv"), ContentEncoding: buf.Lend("identity"), ContentDisposition: buf.Lend("inline"),
		CacheControl: buf.Lend("no-cache"), Metadata: map[string]string{buf.Lend("by"): buf.Lend("alice")},
		StorageClass: types.StorageClass(buf.Lend("GLACIER")), Tagging: new(buf.Lend("a=b")),
	})
	if err != nil {
		t.Fatal(err)
	}
	buf.Overwrite()
	in := api.last
	got := []string{
		string(in.ACL), string(in.ServerSideEncryption), *in.SSEKMSKeyId,
		*in.ContentType, *in.ContentEncoding, *in.ContentDisposition, *in.CacheControl, in.Metadata["by"],
		string(in.StorageClass), aws.ToString(in.Tagging),
	}
	want := []string{"private", "aws:kms", "key-1", "text/csv", "identity", "inline", "no-cache", "alice", "GLACIER", "a=b"}
	if !slices.Equal(got, want) {
		t.Errorf("got the headers %q, want %q", got, want)
	}
	wantListed(t, s, "a")
}

func TestCallerMayReuseTheArgumentsOfARead(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	srv := s3test.NewFake(t)
	s := s3test.Open(t, srv, &s3compat.Options{InlineLimit: -1, Presigner: s3.NewPresignClient(srv.Client())})
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, f)
	s3test.Put(t, s, f, "a", []byte("value"))

	var buf testenv.Buffer
	resource := buf.Lend(s3test.Resource)
	key := buf.Lend("a")
	o := s3test.WantValue(t, s, key, []byte("value"))
	head, err := s.Head(t.Context(), resource, key)
	must(err)
	download, err := s.PresignGet(t.Context(), resource, key, time.Minute, nil)
	must(err)
	files, err := s.FS(t.Context(), resource)
	must(err)
	file, err := files.Open(key)
	must(err)
	defer func() { _ = file.Close() }()
	buf.Overwrite()

	stat, err := file.Stat()
	must(err)
	for call, got := range map[string]string{"Get": o.Key, "Head": head.Key, "PresignGet": download.Key, "Open": stat.Name()} {
		if got != "a" {
			t.Errorf("%s: got the key %q, want a", call, got)
		}
	}
	if got, err := io.ReadAll(file); err != nil || string(got) != "value" {
		t.Errorf("got the contents %q, %v, want value", got, err)
	}
}

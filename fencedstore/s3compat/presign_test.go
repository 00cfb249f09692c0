package s3compat_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
)

// send uploads as somebody without credentials does.
func send(t *testing.T, u s3compat.Upload, body []byte) int {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), u.Method, u.URL, bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header = u.Header.Clone()
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	return resp.StatusCode
}

func TestPresignedUploadIsVisibleOnlyWhenCommitted(t *testing.T) {
	t.Parallel()
	bothServers(t, func(t *testing.T, srv server) {
		t.Helper()
		opts := &s3compat.Options{Prefix: freshPrefix(), Presigner: s3.NewPresignClient(srv.client())}
		s, ctx, f := open(t, srv, opts), t.Context(), by(alice, 5)
		presign := func() s3compat.Upload {
			t.Helper()
			u, err := s.PresignPut(ctx, f, time.Minute)
			if err != nil {
				t.Fatal(err)
			}
			return u
		}
		_, err := s.PresignPut(ctx, f, time.Minute)
		wantErr(t, "presign before any claim", err, fencedstore.ErrNotClaimed)
		claim(t, s, f)
		value := pattern(30_000)
		sum := sha256.Sum256(value)
		described := &s3compat.UploadOptions{ContentType: "text/csv", SHA256: hex.EncodeToString(sum[:])}
		u := presign()
		wantErr(t, "commit before the upload", s.CommitUpload(ctx, f, "k", u.Name, described), fencedstore.ErrNotFound)
		if got := send(t, u, value); got != http.StatusOK {
			t.Fatalf("upload: %d", got)
		}
		_, err = s.Get(ctx, resource, "k", nil)
		wantErr(t, "get before the commit", err, fencedstore.ErrNotFound)
		if err := s.CommitUpload(ctx, f, "k", u.Name, described); err != nil {
			t.Fatal(err)
		}
		if o := wantValue(t, s, "k", value); o.ContentType != "text/csv" || o.SHA256 != described.SHA256 {
			t.Errorf("got %+v", o.Info)
		}
		if got := send(t, u, pattern(30_000)); got != http.StatusPreconditionFailed {
			t.Errorf("a second upload: got %d, want 412", got)
		}
		if err := s.Delete(ctx, f, "k"); err != nil {
			t.Fatal(err)
		}
		wantErr(t, "commit of what was dropped", s.CommitUpload(ctx, f, "k", u.Name, nil), fencedstore.ErrNotFound)

		late := presign()
		if got := send(t, late, value); got != http.StatusOK {
			t.Fatalf("upload: %d", got)
		}
		claim(t, s, by(bob, 6))
		wantErr(t, "commit after a take-over", s.CommitUpload(ctx, f, "k", late.Name, nil), fencedstore.ErrStale)
		if _, ok := s.CommitUpload(ctx, by(bob, 6), "k", late.Name, nil).(*s3compat.Error); !ok { //nolint:errorlint // an *Error around an *ArgumentError
			t.Error("the successor adopted what an older holder let upload")
		}
		_, err = s.Get(ctx, resource, "k", nil)
		wantErr(t, "get", err, fencedstore.ErrNotFound)
	})
}

func TestPresigningNeedsAPresigner(t *testing.T) {
	t.Parallel()
	s := open(t, newFake(t), nil)
	claim(t, s, by(alice, 5))
	_, err := s.PresignPut(t.Context(), by(alice, 5), time.Minute)
	wantErr(t, "presign", err, s3compat.ErrNoPresigner)
}

func TestChecksumOfAnUploadIsCheckedBeforeItIsCommitted(t *testing.T) {
	t.Parallel()
	srv := newFake(t)
	s, f := open(t, srv, &s3compat.Options{Presigner: s3.NewPresignClient(srv.client())}), by(alice, 5)
	claim(t, s, f)
	u, err := s.PresignPut(t.Context(), f, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	value := pattern(30_000)
	send(t, u, value)
	sum := sha256.Sum256(value)
	right := hex.EncodeToString(sum[:])
	before := version(t, s)
	for _, wrong := range []string{right[1:], right + "00", "sha256=" + right, right[:63] + "g", right[:63] + "\xff", strings.Repeat(" ", 64)} {
		err := s.CommitUpload(t.Context(), f, "k", u.Name, &s3compat.UploadOptions{SHA256: wrong})
		if bad, ok := errors.AsType[*fencedstore.ArgumentError](err); !ok || bad.Name != "SHA256" {
			t.Errorf("%q: got %v, want an *ArgumentError", wrong, err)
		}
	}
	if after := version(t, s); after != before {
		t.Errorf("the register went from %s to %s", before, after)
	}
	if err := s.CommitUpload(t.Context(), f, "k", u.Name, &s3compat.UploadOptions{SHA256: strings.ToUpper(right)}); err != nil {
		t.Fatal(err)
	}
	if o := wantValue(t, s, "k", value); o.SHA256 != right {
		t.Errorf("got checksum %s, want %s", o.SHA256, right)
	}
}

// What an upload was committed as may be deleted and collected after it was seen
// and before it is committed once more. Then the key must not refer to nothing.
func TestUploadThatIsCollectedMeanwhileIsNotCommitted(t *testing.T) {
	t.Parallel()
	for name, cached := range map[string]bool{"known to be committed": true, "committed by another process": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			srv, f := newFake(t), by(alice, 5)
			s, h := openHooked(t, srv, &s3compat.Options{Grace: -1, Presigner: s3.NewPresignClient(srv.client())})
			other := open(t, srv, &s3compat.Options{Grace: -1})
			claim(t, s, f)
			u, err := s.PresignPut(t.Context(), f, time.Minute)
			if err != nil {
				t.Fatal(err)
			}
			send(t, u, pattern(30_000))
			first := other
			if cached {
				first = s
			}
			if err := first.CommitUpload(t.Context(), f, "one", u.Name, nil); err != nil {
				t.Fatal(err)
			}
			h.head = func() {
				h.head = nil
				if err := other.Delete(t.Context(), f, "one"); err != nil {
					t.Error(err)
				}
				s3compat.SetNow(other, func() time.Time { return time.Now().Add(time.Hour) })
				collected(t, other, f, s3compat.Collected{Objects: 1, Bytes: 30_000})
			}
			wantErr(t, "commit", s.CommitUpload(t.Context(), f, "two", u.Name, nil), fencedstore.ErrNotFound)
			wantErr(t, "get", second(s.Get(t.Context(), resource, "two", nil)), fencedstore.ErrNotFound)
		})
	}
}

// An upload that is still there is committed over whatever others have written.
func TestUploadIsCommittedOnTopOfOthers(t *testing.T) {
	t.Parallel()
	srv, f := newFake(t), by(alice, 5)
	s, other := open(t, srv, &s3compat.Options{Presigner: s3.NewPresignClient(srv.client())}), open(t, srv, nil)
	claim(t, s, f)
	u, err := s.PresignPut(t.Context(), f, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	send(t, u, pattern(30_000))
	put(t, other, f, "other", []byte("x"))
	wantErr(t, "commit", s.CommitUpload(t.Context(), f, "k", u.Name, nil), nil)
	wantValue(t, s, "k", pattern(30_000))
	wantValue(t, s, "other", []byte("x"))
}

// uploaded is an upload of alice's tenure that is to be committed.
func uploaded(t *testing.T, s *s3compat.Store) s3compat.Upload {
	t.Helper()
	u, err := s.PresignPut(t.Context(), by(alice, 5), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	if got := send(t, u, pattern(30_000)); got != http.StatusOK {
		t.Fatalf("upload: %d", got)
	}
	return u
}

// A GC that began when an upload's key was deleted long ago may be about to take
// it. That it fell off the list meanwhile does not make it an upload like others.
func TestUploadThatFellOffTheListIsNotCommitted(t *testing.T) {
	t.Parallel()
	srv, f := newFake(t), by(alice, 5)
	p := newProxy(t, srv.url)
	s := open(t, srv, &s3compat.Options{InlineLimit: -1, Presigner: s3.NewPresignClient(srv.client())})
	collector := open(t, srv.via(p.URL), &s3compat.Options{AttemptTimeout: time.Hour}) // the answer takes as long as overflow
	s3compat.SetNow(collector, func() time.Time { return time.Now().Add(2 * time.Hour) })
	claim(t, s, f)
	u := uploaded(t, s)
	if err := s.CommitUpload(t.Context(), f, "one", u.Name, nil); err != nil {
		t.Fatal(err)
	}
	if err := s.Delete(t.Context(), f, "one"); err != nil {
		t.Fatal(err)
	}
	p.next(func(r *request) bool { return r.method == http.MethodDelete }, hold)
	p.after(func() {
		overflow(t, s, f)
		wantErr(t, "commit", s.CommitUpload(t.Context(), f, "two", u.Name, nil), fencedstore.ErrNotFound)
	})
	collected(t, collector, f, s3compat.Collected{Objects: 1, Bytes: 30_000})
	wantErr(t, "get", second(s.Get(t.Context(), resource, "two", nil)), fencedstore.ErrNotFound)
}

// What fell off the list cannot be told from an upload of that time that was
// never committed. A younger one is none of them.
func TestUploadIsCommittedWhenItIsYoungerThanWhatFellOffTheList(t *testing.T) {
	t.Parallel()
	srv, f := newFake(t), by(alice, 5)
	s := open(t, srv, &s3compat.Options{MaxVersion: 2, InlineLimit: -1, Presigner: s3.NewPresignClient(srv.client())})
	claim(t, s, f)
	s3compat.SetNow(s, func() time.Time { return time.Now().Add(-time.Hour) })
	overflow(t, s, f)
	u := uploaded(t, s)
	s3compat.SetNow(s, func() time.Time { return time.Now().Add(time.Minute) })
	wantErr(t, "commit", s.CommitUpload(t.Context(), f, "kept", u.Name, nil), nil)
	wantValue(t, s, "kept", pattern(30_000))
	older := uploaded(t, s)
	overflow(t, s, f)
	wantErr(t, "commit of an older one", s.CommitUpload(t.Context(), f, "older", older.Name, nil), fencedstore.ErrNotFound)
	wantErr(t, "commit of one that is in use", s.CommitUpload(t.Context(), f, "again", u.Name, nil), nil)
	wantValue(t, s, "again", pattern(30_000))
}

// A permission does not know that its object was collected. What it brings then
// is seen by nobody, like the first.
func TestPresignedUploadThatOutlivesItsObject(t *testing.T) {
	t.Parallel()
	srv, f := newFake(t), by(alice, 5)
	s := open(t, srv, &s3compat.Options{Presigner: s3.NewPresignClient(srv.client())})
	claim(t, s, f)
	u := uploaded(t, s)
	wantErr(t, "commit", s.CommitUpload(t.Context(), f, "k", u.Name, nil), nil)
	wantErr(t, "delete", s.Delete(t.Context(), f, "k"), nil)
	s3compat.SetNow(s, func() time.Time { return time.Now().Add(s3compat.DefaultGrace - time.Minute) })
	collected(t, s, f, s3compat.Collected{Waiting: 1})
	if got := send(t, u, pattern(30_001)); got != http.StatusPreconditionFailed {
		t.Errorf("within the grace: got %d, want 412", got)
	}
	s3compat.SetNow(s, func() time.Time { return time.Now().Add(s3compat.DefaultGrace + time.Minute) })
	collected(t, s, f, s3compat.Collected{Objects: 1, Bytes: 30_000})
	wantErr(t, "commit of what was collected", s.CommitUpload(t.Context(), f, "k", u.Name, nil), fencedstore.ErrNotFound)
	if got := send(t, u, pattern(30_001)); got != http.StatusOK {
		t.Errorf("after it: got %d, want 200", got)
	}
	if list, err := s.List(t.Context(), resource, ""); err != nil || len(list) != 0 {
		t.Errorf("got %+v, %v, want no keys", list, err)
	}
}

func TestUploadIsCommittedHoweverMuchWasDroppedMeanwhile(t *testing.T) {
	t.Parallel()
	srv, f := newFake(t), by(alice, 5)
	s := open(t, srv, &s3compat.Options{InlineLimit: -1, Presigner: s3.NewPresignClient(srv.client())})
	claim(t, s, f)
	u := uploaded(t, s)
	overflow(t, s, f)
	wantErr(t, "commit", s.CommitUpload(t.Context(), f, "late", u.Name, nil), nil)
	wantValue(t, s, "late", pattern(30_000))
}

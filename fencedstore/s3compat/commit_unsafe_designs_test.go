package s3compat_test

import (
	"io"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

// naive uses the bare SDK to implement simpler fencing designs, which these tests show to be
// unsafe.
type naive struct {
	t        *testing.T
	api      *s3.Client
	srv      s3test.Server
	dir      string
	unquoted bool
}

func newNaive(t *testing.T, srv s3test.Server) naive {
	t.Helper()
	return naive{t, srv.Client(), srv, s3test.FreshPrefix() + "/", s3test.Open(t, srv, nil).Report().Unquoted}
}

func againstNaive(t *testing.T, test func(t *testing.T, srv s3test.Server, n naive)) {
	t.Helper()
	s3test.BothServers(t, func(t *testing.T, srv s3test.Server) {
		t.Helper()
		test(t, srv, newNaive(t, srv))
	})
}

// put writes body, with fence in its metadata, if the object's ETag is etag. An empty etag means
// that the key must not exist.
func (n naive) put(key, body, fence, etag string) (newETag string, accepted bool) {
	n.t.Helper()
	in := &s3.PutObjectInput{
		Bucket: &n.srv.Bucket, Key: aws.String(n.dir + key), Body: strings.NewReader(body),
		Metadata: map[string]string{"fence-id": fence},
	}
	if etag == "" {
		in.IfNoneMatch = aws.String("*")
	} else {
		in.IfMatch = &etag
		if n.unquoted {
			in.IfMatch = aws.String(strings.Trim(etag, `"`))
		}
	}
	out, err := n.api.PutObject(n.t.Context(), in)
	if err != nil {
		return "", false
	}
	return *out.ETag, true
}

func (n naive) mustPut(key, body, fence, etag string) string {
	n.t.Helper()
	etag, ok := n.put(key, body, fence, etag)
	if !ok {
		n.t.Fatalf("put %s with fence %s was refused", key, fence)
	}
	return etag
}

func (n naive) get(key string) (body, fence string) {
	n.t.Helper()
	out, err := n.api.GetObject(n.t.Context(), &s3.GetObjectInput{Bucket: &n.srv.Bucket, Key: aws.String(n.dir + key)})
	if err != nil {
		n.t.Fatal(err)
	}
	defer func() { _ = out.Body.Close() }()
	b, err := io.ReadAll(out.Body)
	if err != nil {
		n.t.Fatal(err)
	}
	return string(b), out.Metadata["fence-id"]
}

func (n naive) delete(key string) {
	n.t.Helper()
	_, err := n.api.DeleteObject(n.t.Context(), &s3.DeleteObjectInput{Bucket: &n.srv.Bucket, Key: aws.String(n.dir + key)})
	if err != nil {
		n.t.Fatal(err)
	}
}

// hole fails the test unless the naive design has accepted the stale write.
func hole(t *testing.T, accepted bool) {
	t.Helper()
	if !accepted {
		t.Error("the simple design refused the older holder: this server closes the hole, the test shows nothing")
	}
}

// pair opens two Stores on one server, for the old holder A and its successor B. Only A has
// claimed.
func pair(t *testing.T, srv s3test.Server) (a, b *s3compat.Store) {
	t.Helper()
	opts := &s3compat.Options{Prefix: s3test.FreshPrefix()}
	a, b = s3test.Open(t, srv, opts), s3test.Open(t, srv, opts)
	s3test.Claim(t, a, s3test.By(s3test.Alice, 5))
	return a, b
}

// takenOver returns the Stores of an old holder and its successor, after the takeover. Key "k"
// holds the parameter old, unless that is empty.
func takenOver(t *testing.T, srv s3test.Server, old string) (a, b *s3compat.Store) {
	t.Helper()
	a, b = pair(t, srv)
	if old != "" {
		s3test.Put(t, a, s3test.By(s3test.Alice, 5), "k", []byte(old))
		s3test.WantValue(t, a, "k", []byte(old))
	}
	s3test.Claim(t, b, s3test.By(s3test.Bob, 6))
	return a, b
}

// closed checks that A's Put is refused as stale, and that key still has the value want. An empty
// want means that key must not exist.
func closed(t *testing.T, a, b *s3compat.Store, key, want string) {
	t.Helper()
	s3test.WantErr(t, "A's put", a.Put(t.Context(), s3test.By(s3test.Alice, 5), key, strings.NewReader("A"), nil), fencedstore.ErrStale)
	if want != "" {
		s3test.WantValue(t, b, key, []byte(want))
		return
	}
	_, err := b.Get(t.Context(), s3test.Resource, key, nil)
	s3test.WantErr(t, "get", err, fencedstore.ErrNotFound)
}

// An ETag is a hash of the content. If the successor writes the same bytes, the ETag does not
// change, and the old holder's If-Match still succeeds.
func TestSuccessorThatWritesEqualBytes(t *testing.T) {
	t.Parallel()
	againstNaive(t, func(t *testing.T, srv s3test.Server, n naive) {
		t.Helper()
		seen := n.mustPut("k", "idle", "5", "")
		n.mustPut("k", "idle", "6", seen)
		_, accepted := n.put("k", "A", "5", seen)
		hole(t, accepted)
		if body, fence := n.get("k"); body != "A" || fence != "5" {
			t.Errorf("naive: got %s of fence %s, want the lost update", body, fence)
		}
		a, b := takenOver(t, srv, "idle")
		s3test.Put(t, b, s3test.By(s3test.Bob, 6), "k", []byte("idle"))
		closed(t, a, b, "k", "idle")
	})
}

// With a fence per key, the old holder can still write any key that its successor has not written.
func TestSuccessorThatHasNotWrittenTheKey(t *testing.T) {
	t.Parallel()
	againstNaive(t, func(t *testing.T, srv s3test.Server, n naive) {
		t.Helper()
		seen := n.mustPut("k", "old", "5", "")
		n.mustPut("other", "B", "6", "")
		_, accepted := n.put("k", "A", "5", seen)
		hole(t, accepted)
		a, b := takenOver(t, srv, "old")
		closed(t, a, b, "k", "old")
	})
}

// With a fence per key, a missing key has no fence, so the old holder can create it.
func TestKeyThatNobodyHasSeen(t *testing.T) {
	t.Parallel()
	againstNaive(t, func(t *testing.T, srv s3test.Server, n naive) {
		t.Helper()
		n.mustPut("k", "B", "6", "")
		_, accepted := n.put("new", "A", "5", "")
		hole(t, accepted)
		a, b := takenOver(t, srv, "")
		closed(t, a, b, "new", "")
	})
}

// With a fence per key, a deleted key loses its fence, so the old holder can recreate it.
func TestKeyThatTheSuccessorHasDeleted(t *testing.T) {
	t.Parallel()
	againstNaive(t, func(t *testing.T, srv s3test.Server, n naive) {
		t.Helper()
		n.mustPut("k", "B", "6", "")
		n.delete("k")
		_, accepted := n.put("k", "A", "5", "")
		hole(t, accepted)
		a, b := takenOver(t, srv, "")
		s3test.Put(t, b, s3test.By(s3test.Bob, 6), "k", []byte("B"))
		if err := b.Delete(t.Context(), s3test.By(s3test.Bob, 6), "k"); err != nil {
			t.Fatal(err)
		}
		closed(t, a, b, "k", "")
	})
}

// Checking a separate fence object and then writing is not atomic: the successor can take over
// between the two steps.
func TestFenceObjectCheckedBeforeTheWrite(t *testing.T) {
	t.Parallel()
	againstNaive(t, func(t *testing.T, srv s3test.Server, n naive) {
		t.Helper()
		fence := n.mustPut(".fence", "5", "5", "")
		seen := n.mustPut("k", "old", "5", "")
		if body, _ := n.get(".fence"); body != "5" {
			t.Fatalf("A's check: got fence %s, want 5", body)
		}
		n.mustPut(".fence", "6", "6", fence)
		_, accepted := n.put("k", "A", "5", seen)
		hole(t, accepted)
		a, b := takenOver(t, srv, "old")
		closed(t, a, b, "k", "old")
	})
}

// Updating each key's metadata on takeover does not change its ETag, so the old holder's If-Match
// still succeeds.
func TestTouchOfTheMetadata(t *testing.T) {
	t.Parallel()
	againstNaive(t, func(t *testing.T, srv s3test.Server, n naive) {
		t.Helper()
		seen := n.mustPut("k", "old", "5", "")
		_, err := n.api.CopyObject(t.Context(), &s3.CopyObjectInput{
			Bucket: &srv.Bucket, Key: aws.String(n.dir + "k"), CopySource: aws.String(srv.Bucket + "/" + n.dir + "k"),
			MetadataDirective: "REPLACE", Metadata: map[string]string{"fence-id": "6"},
		})
		if err != nil {
			t.Fatal(err)
		}
		if _, fence := n.get("k"); fence != "6" {
			t.Fatalf("naive: the touch did not land: fence %s", fence)
		}
		_, accepted := n.put("k", "A", "5", seen)
		hole(t, accepted)
		a, b := takenOver(t, srv, "old")
		closed(t, a, b, "k", "old")
	})
}

// Rewriting each object with the new fence in its content does change the ETag. But the old holder
// can still create new keys.
func TestTouchOfTheBytes(t *testing.T) {
	t.Parallel()
	againstNaive(t, func(t *testing.T, srv s3test.Server, n naive) {
		t.Helper()
		seen := n.mustPut("k", "5: old", "5", "")
		n.mustPut("k", "6: old", "6", seen)
		if _, accepted := n.put("k", "5: A", "5", seen); accepted {
			t.Error("a changed ETag was matched")
		}
		_, accepted := n.put("new", "5: A", "5", "")
		hole(t, accepted)
		a, b := takenOver(t, srv, "old")
		closed(t, a, b, "k", "old")
		closed(t, a, b, "new", "")
	})
}

// A's write is in flight while B claims. The claim changes the register's ETag, so the write is
// refused when it arrives.
func TestWriteInFlightDuringAClaim(t *testing.T) {
	t.Parallel()
	s3test.BothServers(t, func(t *testing.T, srv s3test.Server) {
		t.Helper()
		p := s3test.NewProxy(t, srv.URL)
		a, b := pair(t, srv.Via(p.URL))
		s3test.Put(t, a, s3test.By(s3test.Alice, 5), "k", []byte("old"))
		inFlight(t, p, func() {
			s3test.Claim(t, b, s3test.By(s3test.Bob, 6))
			s3test.WantValue(t, b, "k", []byte("old"))
		})
		s3test.WantErr(t, "A's put", a.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader("A"), nil), fencedstore.ErrStale)
		s3test.WantValue(t, b, "k", []byte("old"))
	})
}

// B takes over while A uploads a large value. A's commit is refused, so the value stays invisible.
func TestUploadInFlightDuringAClaim(t *testing.T) {
	t.Parallel()
	s3test.BothServers(t, func(t *testing.T, srv s3test.Server) {
		t.Helper()
		p := s3test.NewProxy(t, srv.URL)
		a, b := pair(t, srv.Via(p.URL))
		s3test.Put(t, a, s3test.By(s3test.Alice, 5), "k", s3test.Pattern(100_000))
		p.Next(s3test.IsData, s3test.Stall)
		p.After(func() {
			s3test.Claim(t, b, s3test.By(s3test.Bob, 6))
			s3test.WantValue(t, b, "k", s3test.Pattern(100_000))
			s3test.Put(t, b, s3test.By(s3test.Bob, 6), "k", s3test.Pattern(100_001))
		})
		s3test.WantErr(t, "A's put", a.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader(strings.Repeat("A", 100_000)), nil), fencedstore.ErrStale)
		s3test.WantValue(t, b, "k", s3test.Pattern(100_001))
	})
}

// inFlight delays the next conditional write until fn has returned.
func inFlight(t *testing.T, p *s3test.Proxy, fn func()) {
	t.Helper()
	p.Next(s3test.Conditional, s3test.Hold)
	p.After(fn)
}

package s3compat_test

import (
	"bytes"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
)

func collected(t *testing.T, s *s3compat.Store, f fencedstore.Fence, want s3compat.Collected) {
	t.Helper()
	got, err := s.GC(t.Context(), f)
	if err != nil || got != want {
		t.Errorf("gc: got %+v, %v, want %+v", got, err, want)
	}
}

func TestGarbageIsCollectedAfterTheGracePeriod(t *testing.T) {
	t.Parallel()
	bothServers(t, func(t *testing.T, srv server) {
		t.Helper()
		opts := &s3compat.Options{Prefix: freshPrefix(), PartSize: s3compat.MinPartSize}
		s := open(t, srv, opts)
		a, b := by(alice, 5), by(bob, 6)
		data := opts.Prefix + "/invoices/d/"
		claim(t, s, a)
		put(t, s, a, "kept", pattern(20_000))
		put(t, s, a, "replaced", pattern(20_001))
		put(t, s, a, "replaced", pattern(20_002))
		if err := s.Copy(t.Context(), a, "replaced", "copy"); err != nil {
			t.Fatal(err)
		}
		if err := s.Delete(t.Context(), a, "replaced"); err != nil { // the copy still refers to it
			t.Fatal(err)
		}
		orphan(t, srv, data+"00000000000000000005/000000000003-ORPHAN")
		orphan(t, srv, data+"00000000000000000006/000000000003-SUCCESSOR")
		orphan(t, srv, data+"not-ours")
		begin(t, srv, data+"00000000000000000005/000000000004-HALF")
		begin(t, srv, data+"00000000000000000006/000000000004-HALF")

		collected(t, s, a, s3compat.Collected{Waiting: 1}) // of its own tenure only what was dropped
		claim(t, s, b)
		collected(t, s, b, s3compat.Collected{Waiting: 3})
		wantErr(t, "older gc", second(s.GC(t.Context(), a)), fencedstore.ErrStale)

		s3compat.SetNow(s, func() time.Time { return time.Now().Add(2 * time.Hour) })
		collected(t, s, b, s3compat.Collected{Objects: 2, Bytes: 20_001 + 6, Uploads: 1})
		collected(t, s, b, s3compat.Collected{})
		wantValue(t, s, "kept", pattern(20_000))
		wantValue(t, s, "copy", pattern(20_002))
		if left := objects(t, srv, data); len(left) != 4 {
			t.Errorf("left: %v, want two values, one of the own tenure, one that is not ours", left)
		}
		if r, err := s3compat.ReadRegister(t.Context(), s, resource); err != nil || r.Dropped != 0 {
			t.Errorf("the register still lists %d dropped objects, %v", r.Dropped, err)
		}
	})
}

// Ages are those of the store. A holder whose clock is years ahead would otherwise put off
// the end of what it drops for as long, and one whose clock is behind would not wait.
func TestGraceIsThatOfTheStoresClock(t *testing.T) {
	t.Parallel()
	for _, wrong := range []time.Duration{-10 * 365 * 24 * time.Hour, 10 * 365 * 24 * time.Hour} {
		t.Run(wrong.String(), func(t *testing.T) {
			t.Parallel()
			srv := newFake(t)
			p := newProxy(t, srv.url)
			var passed atomic.Int64 // by the clock of the store
			p.alter(func(_ *request, resp *response) {
				resp.header.Set("Date", time.Now().Add(wrong+time.Duration(passed.Load())).UTC().Format(http.TimeFormat))
			})
			s, f := open(t, srv.via(p.URL), &s3compat.Options{Prefix: "p"}), by(alice, 5)
			claim(t, s, f)
			put(t, s, f, "k", pattern(20_000))
			put(t, s, f, "k", pattern(20_001))
			collected(t, s, f, s3compat.Collected{Waiting: 1})
			passed.Store(int64(2 * time.Hour))
			collected(t, s, f, s3compat.Collected{Objects: 1, Bytes: 20_000})
		})
	}
}

// What a Store has learnt of the time is worth nothing after a step of its own clock.
func TestTimeIsAskedForAgainAfterAStepOfTheClock(t *testing.T) {
	t.Parallel()
	s, p, _ := wired(t, nil)
	f := by(alice, 5)
	claim(t, s, f)
	p.take()
	for _, want := range [][]string{
		{"PUT invoices/register PutObject If-Match"},
		{"GET invoices/register GetObject", "PUT invoices/register PutObject If-Match"},
		{"PUT invoices/register PutObject If-Match"},
	} {
		put(t, s, f, "k", []byte("v"))
		wantLines(t, "put", p, want...)
		if len(want) == 1 {
			s3compat.StepClock(s, time.Hour)
		}
	}
}

// A store that ignores the marker would be asked for ever.
func TestGCEndsWhereAPageComesAgain(t *testing.T) {
	t.Parallel()
	for _, query := range []string{"list-type=2", "uploads"} {
		s, p, _ := wired(t, &s3compat.Options{Grace: -1})
		claim(t, s, by(alice, 5))
		p.alter(func(r *request, resp *response) {
			if r.method == http.MethodGet && strings.Contains(r.query, query) {
				resp.status = http.StatusOK
				resp.header = http.Header{"Content-Type": {"application/xml"}}
				resp.body = []byte(`<R><IsTruncated>true</IsTruncated><NextContinuationToken>a</NextContinuationToken><NextKeyMarker>a</NextKeyMarker></R>`)
			}
		})
		if _, err := s.GC(t.Context(), by(alice, 5)); err == nil || !strings.Contains(err.Error(), "the same page") {
			t.Errorf("%s: got %v", query, err)
		}
	}
}

// orphan puts what a holder has uploaded and never committed.
func orphan(t *testing.T, srv server, key string) {
	t.Helper()
	_, err := srv.client().PutObject(t.Context(), &s3.PutObjectInput{Bucket: &srv.bucket, Key: &key, Body: strings.NewReader("orphan")})
	if err != nil {
		t.Fatal(err)
	}
}

// begin begins an upload that nobody completes.
func begin(t *testing.T, srv server, key string) {
	t.Helper()
	_, err := srv.client().CreateMultipartUpload(t.Context(), &s3.CreateMultipartUploadInput{Bucket: &srv.bucket, Key: &key})
	if err != nil {
		t.Fatal(err)
	}
}

// What a GC has removed before it failed is not missed by the next one.
func TestGCThatWasInterruptedGoesOn(t *testing.T) {
	t.Parallel()
	s, p, srv := wired(t, &s3compat.Options{Grace: -1})
	f := by(alice, 5)
	claim(t, s, f)
	for n := range 3 {
		put(t, s, f, "k", pattern(20_000+n))
	}
	deletes := 0
	p.set(func(r *request) fault {
		if r.method == http.MethodDelete {
			deletes++
			if deletes > 1 {
				return sayDenied
			}
		}
		return pass
	})
	got, err := s.GC(t.Context(), f)
	if err == nil || got.Objects != 1 {
		t.Errorf("got %+v, %v, want one object and an error", got, err)
	}
	p.set(nil)
	got, err = s.GC(t.Context(), f)
	if err != nil || got.Objects != 1 {
		t.Errorf("got %+v, %v, want the other object", got, err)
	}
	if left := objects(t, srv, "p/invoices/d/"); len(left) != 1 {
		t.Errorf("left: %v", left)
	}
	wantValue(t, s, "k", pattern(20_002))
}

// Credentials may lack a right that only GC needs. What it can remove it removes,
// and takes off the register's list.
func TestGCWithoutTheRightToListUploadsRemovesObjects(t *testing.T) {
	t.Parallel()
	s, p, _ := wired(t, &s3compat.Options{Grace: -1})
	f := by(alice, 5)
	claim(t, s, f)
	for n := range 3 {
		put(t, s, f, "k", pattern(20_000+n))
	}
	p.set(func(r *request) fault {
		if strings.Contains(r.query, "uploads") {
			return sayDenied
		}
		return pass
	})
	got, err := s.GC(t.Context(), f)
	if err == nil || !strings.Contains(err.Error(), "AccessDenied") || got.Objects != 2 {
		t.Errorf("got %+v, %v, want two objects and that it was denied", got, err)
	}
	if r, err := s3compat.ReadRegister(t.Context(), s, resource); err != nil || r.Dropped != 0 {
		t.Errorf("the register still lists %d objects that are gone, %v", r.Dropped, err)
	}
}

// A collector takes away what an older holder is still uploading, and the
// register, which bars that holder, stays for ever.
func TestGCNeverOpensTheDoorToAStalledWriter(t *testing.T) {
	t.Parallel()
	srv := newFake(t)
	p := newProxy(t, srv.url)
	opts := &s3compat.Options{Prefix: "p", Grace: -1}
	a, b := open(t, srv.via(p.URL), opts), open(t, srv, opts)
	claim(t, a, by(alice, 5))
	p.next(isData, stall)
	p.after(func() {
		s3compat.SetNow(b, func() time.Time { return time.Now().Add(time.Hour) })
		claim(t, b, by(bob, 6))
		for range 3 {
			put(t, b, by(bob, 6), "k", pattern(20_000))
			if err := b.Delete(t.Context(), by(bob, 6), "k"); err != nil {
				t.Error(err)
			}
		}
		got, err := b.GC(t.Context(), by(bob, 6))
		if err != nil || got.Objects != 4 {
			t.Errorf("gc: got %+v, %v, want four objects", got, err)
		}
	})
	err := a.Put(t.Context(), by(alice, 5), "k", bytes.NewReader(pattern(20_000)), nil)
	wantErr(t, "stalled put", err, fencedstore.ErrStale)
	_, err = b.Get(t.Context(), resource, "k", nil)
	wantErr(t, "get", err, fencedstore.ErrNotFound)
}

// Entries have a bound, and what exceeds it is refused before anything is sent.
func TestEntriesBeyondTheBoundAreRefusedBeforeTheyAreSent(t *testing.T) {
	t.Parallel()
	s, p, _ := wired(t, &s3compat.Options{MaxVersion: 2})
	f := by(alice, 5)
	claim(t, s, f)
	p.take()
	err := s.Update(t.Context(), f, func(b *s3compat.Batch) error {
		opts := &s3compat.PutOptions{Metadata: map[string]string{"m": strings.Repeat("x", 2000)}}
		for i := range s3compat.MaxManifest / 2000 {
			if err := b.Put(t.Context(), strconv.Itoa(i), strings.NewReader(""), opts); err != nil {
				return err
			}
		}
		return nil
	})
	wantErr(t, "update", err, s3compat.ErrTooLarge)
	wantLines(t, "update", p)
	put(t, s, f, "k", []byte("v"))
	wantLines(t, "put after it", p, "PUT invoices/register PutObject If-Match")
}

// overflow drops one more object than the register's list of them has room for.
func overflow(t *testing.T, s *s3compat.Store, f fencedstore.Fence) {
	t.Helper()
	for n := range s3compat.MaxDropped + 2 {
		put(t, s, f, "k", []byte(strconv.Itoa(n)))
	}
}

// What falls off the list of dropped data has its grace as well: its readers are
// no faster.
func TestDataThatFellOffTheListHasItsGrace(t *testing.T) {
	t.Parallel()
	srv := newFake(t)
	s, a, b := open(t, srv, &s3compat.Options{MaxVersion: 2, InlineLimit: -1}), by(alice, 5), by(bob, 6)
	claim(t, s, a)
	put(t, s, a, "old", []byte("precious"))
	put(t, s, a, "kept", []byte("in use"))
	late := time.Now().Add(2 * time.Hour) // the data is older than the grace
	s3compat.SetNow(s, func() time.Time { return late })
	claim(t, s, b)
	put(t, s, b, "old", []byte("new")) // dropped only now
	overflow(t, s, b)
	older := "fenced/invoices/d/00000000000000000005/"
	if left := objects(t, srv, older); len(left) != 2 {
		t.Fatalf("left: %v, want two before any gc", left)
	}
	late = late.Add(s3compat.DefaultGrace - time.Second)
	got, err := s.GC(t.Context(), b)
	if left := objects(t, srv, older); err != nil || got.Objects != 0 || len(left) != 2 || got.Waiting < s3compat.MaxDropped+1 {
		t.Errorf("gc within the grace: got %+v, %v, left %v, want all to wait", got, err, left)
	}
	late = late.Add(2 * time.Second)
	got, err = s.GC(t.Context(), b)
	if left := objects(t, srv, older); err != nil || got.Objects != s3compat.MaxDropped+1 || len(left) != 1 {
		t.Errorf("gc after the grace: got %+v, %v, left %v, want what is in use", got, err, left)
	}
	wantValue(t, s, "kept", []byte("in use"))
}

// A tenure does not collect its own data that fell off the list, which looks like
// an upload that is about to be committed. It says so, and the next one does.
func TestOwnDataThatFellOffTheListWaitsForTheNextTenure(t *testing.T) {
	t.Parallel()
	srv := newFake(t)
	s, a, b := open(t, srv, &s3compat.Options{MaxVersion: 2, InlineLimit: -1}), by(alice, 5), by(bob, 6)
	late := time.Now()
	s3compat.SetNow(s, func() time.Time { return late })
	claim(t, s, a)
	put(t, s, a, "k", []byte("first"))
	late = late.Add(time.Hour)
	overflow(t, s, a)
	late = late.Add(2 * s3compat.DefaultGrace)
	got, err := s.GC(t.Context(), a)
	fell := got.Waiting
	if err != nil || got.Objects != s3compat.MaxDropped || fell == 0 {
		t.Errorf("gc: got %+v, %v, want %d objects and those that fell off waiting", got, err, s3compat.MaxDropped)
	}
	got, err = s.GC(t.Context(), a)
	if err != nil || got.Objects != 0 || got.Waiting != fell {
		t.Errorf("second gc: got %+v, %v, want %d waiting", got, err, fell)
	}
	claim(t, s, b)
	got, err = s.GC(t.Context(), b)
	if err != nil || got.Objects != fell || got.Waiting != 0 {
		t.Errorf("gc of the next tenure: got %+v, %v, want %d objects", got, err, fell)
	}
	if left := objects(t, srv, "fenced/invoices/d/"); len(left) != 1 {
		t.Errorf("left: %v", left)
	}
}

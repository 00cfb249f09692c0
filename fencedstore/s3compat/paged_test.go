package s3compat_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
)

// putMany puts value under the first n of the many keys, in one batch.
func putMany(ctx context.Context, s *s3compat.Store, f fencedstore.Fence, n int, value string) error {
	return s.Update(ctx, f, func(b *s3compat.Batch) error {
		for i := range n {
			if err := b.Put(ctx, manyKey(i), strings.NewReader(value), nil); err != nil {
				return err
			}
		}
		return nil
	})
}

func collect(t *testing.T, s *s3compat.Store, f fencedstore.Fence) s3compat.Collected {
	t.Helper()
	got, err := s.GC(t.Context(), f)
	wantErr(t, "gc", err, nil)
	return got
}

func TestPagedResourceObeysTheSameRules(t *testing.T) {
	t.Parallel()
	bothServers(t, func(t *testing.T, srv server) {
		t.Helper()
		opts := &s3compat.Options{Prefix: freshPrefix(), Grace: -1}
		a, b, dir := open(t, srv, opts), open(t, srv, opts), opts.Prefix+"/invoices/"
		claim(t, a, by(alice, 5))
		fill(t, a, by(alice, 5))
		wantFormat(t, srv, dir, 3)
		wantValue(t, b, manyKey(many-1), fmt.Append(nil, many-1))
		claim(t, b, by(bob, 6))
		before := objects(t, srv, dir)
		wantErr(t, "older batch", putMany(t.Context(), a, by(alice, 5), 500, "stale"), fencedstore.ErrStale)
		if after := objects(t, srv, dir); !slices.Equal(after, before) {
			t.Errorf("the refused batch left %d objects", len(after)-len(before))
		}
		wantValue(t, a, manyKey(7), []byte("7"))
		wantErr(t, "copy", b.Copy(t.Context(), by(bob, 6), manyKey(7), "copy"), nil)
		wantErr(t, "delete", b.Delete(t.Context(), by(bob, 6), manyKey(7)), nil)
		wantErr(t, "get", second(a.Get(t.Context(), resource, manyKey(7), nil)), fencedstore.ErrNotFound)
		wantValue(t, a, "copy", []byte("7"))
		wantMany(t, a, many-1)

		wantErr(t, "clear", b.Update(t.Context(), by(bob, 6), (*s3compat.Batch).Clear), nil)
		wantMany(t, a, 0)
		collect(t, b, by(bob, 6))
		wantFormat(t, srv, dir, 1)
		if left := objects(t, srv, dir+"d/"); len(left) != 0 {
			t.Errorf("%d objects are left", len(left))
		}
	})
}

func TestHundredThousandKeysFit(t *testing.T) {
	t.Parallel()
	const keys = 100_000
	srv := newFake(t)
	s := open(t, srv, nil)
	claim(t, s, by(alice, 5))
	wantErr(t, "update", putMany(t.Context(), s, by(alice, 5), keys, "v"), nil)
	wantMany(t, open(t, srv, nil), keys)
}

func TestRequestsInAPagedResource(t *testing.T) {
	t.Parallel()
	s, p, srv := wired(t, nil)
	const read, page, swap = "GET invoices/register GetObject", "GET invoices/d GetObject", "PUT invoices/register PutObject If-Match"
	claim(t, s, by(alice, 5))
	fill(t, s, by(alice, 5))
	fresh := open(t, srv.via(p.URL), &s3compat.Options{Prefix: "p"})
	uncached := open(t, srv.via(p.URL), &s3compat.Options{Prefix: "p", CacheSize: -1})
	p.take()
	put(t, s, by(alice, 5), manyKey(9), []byte("v"))
	wantLines(t, "small put", p, swap)
	put(t, s, by(alice, 5), "k", pattern(1000))
	wantLines(t, "larger put", p, "PUT invoices/d PutObject", swap)
	claim(t, fresh, by(bob, 6))
	wantLines(t, "claim", p, read, swap)
	wantValue(t, fresh, manyKey(1), []byte("1"))
	wantLines(t, "first get", p, read, page, page)
	wantValue(t, fresh, manyKey(2), []byte("2"))
	wantLines(t, "second get", p, read)
	for range 2 {
		wantValue(t, uncached, manyKey(2), []byte("2"))
		wantLines(t, "get without a cache", p, read, page, page)
	}
}

func TestPagesOfACommitThatFailed(t *testing.T) {
	t.Parallel()
	s, p, srv := wired(t, &s3compat.Options{SettleTimeout: briefly})
	f := by(alice, 5)
	claim(t, s, f)
	p.next(conditional, sayDenied)
	if err := putMany(t.Context(), s, f, 1000, "refused"); err == nil || len(objects(t, srv, "p/invoices/d/")) != 0 {
		t.Errorf("got %v, want an error and no page left", err)
	}
	p.next(conditional, slices.Repeat([]fault{late}, 100)...)
	wantErr(t, "update", putMany(t.Context(), s, f, 1000, "late"), fencedstore.ErrUnknownOutcome)
	p.deliver()
	wantMany(t, open(t, srv, &s3compat.Options{Prefix: "p"}), 1000)
}

func TestPagesAreSentAgainAfterAFailure(t *testing.T) {
	t.Parallel()
	s, p, srv := wired(t, nil)
	claim(t, s, by(alice, 5))
	p.next(isData, say500, do500, late)
	fill(t, s, by(alice, 5))
	p.deliver()
	wantMany(t, open(t, srv, &s3compat.Options{Prefix: "p"}), many)
}

// Reader and writer have the old register in hand when its pages go.
func TestPagesThatWereReplacedAreFollowed(t *testing.T) {
	t.Parallel()
	s, p, srv := wired(t, &s3compat.Options{AttemptTimeout: time.Hour, CacheSize: -1})
	writer, f := open(t, srv, &s3compat.Options{Prefix: "p", Grace: -1}), by(alice, 5)
	claim(t, s, f)
	fill(t, s, f)
	for name, call := range map[string]func() error{
		"head": func() error { return second(s.Head(t.Context(), resource, manyKey(1))) },
		"list": func() error { return second(s.List(t.Context(), resource, "")) },
		"copy": func() error { return s.Copy(t.Context(), f, manyKey(1), "copy") },
		"put":  func() error { return s.Put(t.Context(), f, manyKey(2), strings.NewReader("v"), nil) },
		"gc":   func() error { return second(s.GC(t.Context(), f)) },
	} {
		p.next(func(r *request) bool { return r.method == http.MethodGet && strings.Contains(r.path, "/d/") }, hold)
		p.after(func() {
			wantErr(t, "update", putMany(t.Context(), writer, f, 500, name), nil)
			collect(t, writer, f)
		})
		wantErr(t, name, call(), nil)
		wantValue(t, s, manyKey(1), []byte(name))
	}
}

func TestMissingPageIsCorrupt(t *testing.T) {
	t.Parallel()
	s, _, srv := wired(t, &s3compat.Options{CacheSize: -1, Grace: -1})
	claim(t, s, by(alice, 5))
	fill(t, s, by(alice, 5))
	claim(t, s, by(bob, 6))
	pages := objects(t, srv, "p/invoices/d/")
	naive{t, srv.client(), srv, ""}.delete(pages[0])
	wantErr(t, "list", second(s.List(t.Context(), resource, "")), s3compat.ErrCorrupt)
	wantErr(t, "gc", second(s.GC(t.Context(), by(bob, 6))), s3compat.ErrCorrupt)
	if left := objects(t, srv, "p/invoices/d/"); len(left) != len(pages)-1 {
		t.Errorf("GC removed %d objects without knowing what is in use", len(pages)-1-len(left))
	}
}

func TestFormatFollowsMaxVersion(t *testing.T) {
	t.Parallel()
	srv, f := newFake(t), by(alice, 5)
	stores := map[int]*s3compat.Store{2: open(t, srv, &s3compat.Options{MaxVersion: 2}), 3: open(t, srv, nil)}
	claim(t, stores[2], f)
	fill(t, stores[2], f)
	claim(t, stores[3], f)
	wantFormat(t, srv, "fenced/invoices/", 2) // a claim converts nothing
	for _, version := range []int{3, 2} {
		put(t, stores[version], f, "k", fmt.Append(nil, version))
		wantFormat(t, srv, "fenced/invoices/", version)
		wantMany(t, stores[5-version], many)
		wantValue(t, stores[5-version], "k", fmt.Append(nil, version))
	}
	_, err := s3compat.Open(t.Context(), srv.client(), srv.bucket, &s3compat.Options{MaxVersion: 4})
	if bad, ok := errors.AsType[*fencedstore.ArgumentError](err); !ok || bad.Name != "MaxVersion" {
		t.Errorf("version 4: got %v", err)
	}
}

func TestNightlyReplacementIsCollected(t *testing.T) {
	t.Parallel()
	const files = 300
	srv := newFake(t)
	s, night := open(t, srv, &s3compat.Options{InlineLimit: -1}), time.Now()
	s3compat.SetNow(s, func() time.Time { return night })
	for id := range int64(7) {
		f := by(alice, 1+id)
		claim(t, s, f)
		wantErr(t, "update", putMany(t.Context(), s, f, files, fmt.Sprint(id)), nil)
		collect(t, s, f)
		// Tonight's files, and last night's in their grace period; a few pages besides.
		if n, want := len(objects(t, srv, "")), int(min(id+1, 2))*files; n < want || n > want+20 {
			t.Fatalf("night %d: %d objects, want about %d", f.ID, n, want)
		}
		night = night.Add(24 * time.Hour)
	}
	wantValue(t, s, manyKey(0), []byte("6"))
}

// A leader may hold its fence for months.
func TestOneTenureCollectsAllThatItReplaces(t *testing.T) {
	t.Parallel()
	srv, f := newFake(t), by(alice, 5)
	s := open(t, srv, &s3compat.Options{InlineLimit: -1})
	claim(t, s, f)
	overflow(t, s, f)
	collected(t, s, f, s3compat.Collected{Waiting: s3compat.MaxDropped + 1})
	for _, later := range []time.Duration{2 * time.Hour, 4 * time.Hour} { // the data, then the log of it
		s3compat.SetNow(s, func() time.Time { return time.Now().Add(later) })
		collect(t, s, f)
	}
	if left := objects(t, srv, "fenced/invoices/d/"); len(left) != 1 {
		t.Errorf("%d objects are left, want the value", len(left))
	}
	wantFormat(t, srv, "fenced/invoices/", 1)
}

func TestDataStaysWhileACopyInAPageRefersToIt(t *testing.T) {
	t.Parallel()
	srv, f := newFake(t), by(alice, 5)
	s := open(t, srv, &s3compat.Options{Grace: -1})
	claim(t, s, f)
	put(t, s, f, "original", pattern(200_000))
	wantErr(t, "copy", s.Copy(t.Context(), f, "original", "copy"), nil)
	fill(t, s, f)
	wantErr(t, "delete", s.Delete(t.Context(), f, "original"), nil)
	collect(t, s, f)
	wantValue(t, s, "copy", pattern(200_000))
	wantErr(t, "delete", s.Delete(t.Context(), f, "copy"), nil)
	if got := collect(t, s, f); got.Bytes < 200_000 {
		t.Errorf("gc: got %+v, want the data", got)
	}
}

func TestDeletedSmallValueLeavesTheBucket(t *testing.T) {
	t.Parallel()
	srv, f := newFake(t), by(alice, 5)
	s := open(t, srv, &s3compat.Options{Grace: -1})
	claim(t, s, f)
	put(t, s, f, "k", []byte("personal"))
	fill(t, s, f)
	wantErr(t, "delete", s.Delete(t.Context(), f, "k"), nil)
	collect(t, s, f)
	collect(t, s, f)
	for _, key := range objects(t, srv, "") {
		if body, _ := (naive{t, srv.client(), srv, ""}).get(key); strings.Contains(body, "personal") {
			t.Errorf("%s still holds the value", key)
		}
	}
}

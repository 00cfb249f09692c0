package s3compat_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

const registerKey = "p/invoices/register"

// restart opens a fresh Store, as a new process would. Its clock is ahead by the given days.
func restart(t *testing.T, srv s3test.Server, days int) *s3compat.Store {
	t.Helper()
	s := s3test.Open(t, srv, &s3compat.Options{Prefix: "p"})
	s3compat.SetNow(s, func() time.Time { return time.Now().AddDate(0, 0, days) })
	return s
}

// putTen stores ten values that are too large to be inline, perCommit of them in each commit.
func putTen(t *testing.T, s *s3compat.Store, f fencedstore.Fence, perCommit int) {
	t.Helper()
	for first := 0; first < 10; first += perCommit {
		s3test.WantErr(t, "update", s.Update(t.Context(), f, func(b *s3compat.Batch) (err error) {
			for i := first; i < first+perCommit; i++ {
				err = errors.Join(err, b.Put(t.Context(), fmt.Sprint("März/", i), bytes.NewReader(s3test.Pattern(10<<10+i)), nil))
			}
			return err
		}), nil)
	}
}

func claimAs(t *testing.T, s *s3compat.Store, id int64) fencedstore.Fence {
	t.Helper()
	f := s3test.By(s3test.Bob, id)
	s3test.Claim(t, s, f)
	return f
}

// accidents each claim fence 5 and store ten values. They then delete the register or restore an
// old copy, so that nothing refers to the values.
var accidents = map[string]func(t *testing.T, s *s3compat.Store, srv s3test.Server){
	"deleted": func(t *testing.T, s *s3compat.Store, srv s3test.Server) {
		t.Helper()
		putTen(t, s, claimAs(t, s, 5), 1)
		s3test.Remove(t, srv, registerKey)
	},
	"deleted after one batch": func(t *testing.T, s *s3compat.Store, srv s3test.Server) {
		t.Helper()
		putTen(t, s, claimAs(t, s, 5), 10)
		s3test.Remove(t, srv, registerKey)
	},
	"restored within a tenure": func(t *testing.T, s *s3compat.Store, srv s3test.Server) {
		t.Helper()
		f := claimAs(t, s, 5)
		backup := s3test.Download(t, srv, registerKey)
		putTen(t, s, f, 5)
		s3test.Overwrite(t, srv, registerKey, backup)
	},
	"restored from the night before": func(t *testing.T, s *s3compat.Store, srv s3test.Server) {
		t.Helper()
		claimAs(t, s, 5)
		backup := s3test.Download(t, srv, registerKey)
		putTen(t, s, claimAs(t, s, 6), 10)
		s3test.Overwrite(t, srv, registerKey, backup)
	},
}

func wantRefusedGC(t *testing.T, s *s3compat.Store, srv s3test.Server, f fencedstore.Fence) {
	t.Helper()
	before := s3test.Objects(t, srv, "p/invoices/d/")
	got, err := s.GC(t.Context(), f)
	if !errors.Is(err, s3compat.ErrRegisterGone) || !strings.Contains(err.Error(), "Repair") || got != (s3compat.Collected{}) {
		t.Fatalf("gc of fence %d: got %+v, %v, want a refusal that names Repair", f.ID, got, err)
	}
	if after := s3test.Objects(t, srv, "p/invoices/d/"); len(after) != len(before) {
		t.Fatalf("%d of %d objects are left", len(after), len(before))
	}
}

// The S3 metadata object is deleted or restored from a backup. GC must refuse to run, even after
// new writes have raised the version number again.
func TestGCRefusesAfterTheRegisterWentBack(t *testing.T) {
	t.Parallel()
	for name, accident := range accidents {
		for _, writes := range []int{0, 20} {
			t.Run(fmt.Sprint(name, ", ", writes, " writes since"), func(t *testing.T) {
				t.Parallel()
				srv := s3test.NewFake(t)
				accident(t, restart(t, srv, 0), srv)
				s := restart(t, srv, 1)
				f := claimAs(t, s, 10)
				for range writes {
					s3test.Put(t, s, f, "small", []byte("v"))
				}
				wantRefusedGC(t, s, srv, f)
				for night := range int64(40) { // 40 more nightly runs, without a Repair
					f = claimAs(t, s, 1000*(night+1))
				}
				wantRefusedGC(t, s, srv, f)
			})
		}
	}
}

// The S3 metadata object is lost, and many claims follow before the next GC. GC must still notice
// the loss.
func TestGCRefusesManyTenuresAfterTheAccident(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for name, accident := range accidents {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			srv := s3test.NewFake(t)
			accident(t, restart(t, srv, 0), srv)
			s := restart(t, srv, 1)
			for id := range int64(40) {
				claimAs(t, s, 10+id)
			}
			wantRefusedGC(t, s, srv, claimAs(t, s, 50))
		})
	}
}

// Holders that crash or lose the lock leave unreferenced objects. GC must remove these, and not
// mistake them for signs of a lost register.
func TestGCSuspectsNothingWhileTheRegisterIsIntact(t *testing.T) {
	t.Parallel()
	srv, rnd := s3test.NewFake(t), rand.New(rand.NewPCG(1, 2))
	opts := &s3compat.Options{Prefix: "p", InlineLimit: -1, Grace: -1, Presigner: s3.NewPresignClient(srv.Client())}
	leaky := s3test.Open(t, s3test.Rejecting(t, srv, func(r *http.Request) (int, string) {
		if r.Method == http.MethodDelete {
			return http.StatusForbidden, "AccessDenied"
		}
		return 0, ""
	}), opts)
	s, id := s3test.Open(t, srv, opts), int64(1)
	f := claimAs(t, leaky, id)
	for range 150 {
		switch rnd.IntN(8) {
		case 0:
			collect(t, s, f)
		case 1, 2:
			s3test.Put(t, leaky, f, fmt.Sprint(rnd.IntN(3)), []byte("v"))
		case 3:
			u, err := leaky.PresignPut(t.Context(), f, time.Minute)
			s3test.WantErr(t, "presign", err, nil)
			s3test.Send(t, u, []byte("never committed"))
		case 4:
			s3test.Put(t, leaky, f, "0", []byte("v"))
			id += 1 + rnd.Int64N(100)
			next := claimAs(t, s, id)
			s3test.WantErr(t, "overtaken put", s3test.Putting(t.Context(), leaky, f, "k")(), fencedstore.ErrStale)
			f = next
		default:
			id += 1 + rnd.Int64N(100)
			f = claimAs(t, leaky, id)
		}
	}
	collect(t, s, claimAs(t, s, id+1))
	if left := s3test.Objects(t, srv, "p/invoices/d/"); len(left) != 3 {
		t.Errorf("left: %v, want the three values", left)
	}
}

func pagesOf(t *testing.T, srv s3test.Server, beginning string) []string {
	t.Helper()
	return slices.DeleteFunc(s3test.Objects(t, srv, "p/invoices/d/"), func(key string) bool {
		return !bytes.HasPrefix(s3test.Download(t, srv, key), []byte(beginning))
	})
}

var damages = map[string]func(tb testing.TB, srv s3test.Server, key string){
	"deleted": s3test.Remove,
	"overwritten": func(tb testing.TB, srv s3test.Server, key string) {
		tb.Helper()
		s3test.Overwrite(tb, srv, key, []byte("junk"))
	},
}

func TestClearWorksWithALostPage(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for name, damage := range damages {
		for _, page := range []string{`{"statements/`, "fenced-branch"} {
			t.Run(name+" "+page[:3], func(t *testing.T) {
				t.Parallel()
				srv := s3test.NewFake(t)
				s := restart(t, srv, 0)
				s3test.WantErr(t, "fill", putMany(t.Context(), s, claimAs(t, s, 5), 600, "v"), nil)
				damage(t, srv, pagesOf(t, srv, page)[0])
				s = restart(t, srv, 1)
				f := claimAs(t, s, 6)
				s3test.WantErr(t, "clear", s.Update(t.Context(), f, func(b *s3compat.Batch) error {
					return errors.Join(b.Delete(s3test.ManyKey(0)), b.Clear(), b.Put(t.Context(), "k", strings.NewReader("v"), nil))
				}), nil)
				wantMany(t, s, 0)
				s3test.WantValue(t, s, "k", []byte("v"))
				collect(t, restart(t, srv, 2), f)
				if left := s3test.Objects(t, srv, "p/invoices/d/"); len(left) != 0 {
					t.Errorf("left: %v", left)
				}
			})
		}
	}
}

func TestGCPassesOverALostLog(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for name, damage := range damages {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			srv := s3test.NewFake(t)
			s := s3test.Open(t, srv, &s3compat.Options{Prefix: "p", InlineLimit: -1})
			f := claimAs(t, s, 5)
			s3test.WantErr(t, "fill", putMany(t.Context(), s, f, register.MaxDropped+10, "v"), nil)
			s = restart(t, srv, 1)
			f = claimAs(t, s, 6)
			s3test.WantErr(t, "clear", s.Update(t.Context(), f, (*s3compat.Batch).Clear), nil)
			s3test.Put(t, s, f, "k", s3test.Pattern(20_000))
			damage(t, srv, pagesOf(t, srv, "fenced-log")[0])
			if got := collect(t, restart(t, srv, 1), f); got.Objects != 0 {
				t.Errorf("got %+v, want what the log listed to have its grace", got)
			}
			s = restart(t, srv, 2)
			collect(t, s, claimAs(t, s, 7))
			if left := s3test.Objects(t, srv, "p/invoices/d/"); len(left) != 1 {
				t.Errorf("%d objects are left, want the one value", len(left))
			}
			s3test.WantValue(t, s, "k", s3test.Pattern(20_000))
		})
	}
}

// The S3 metadata object is restored from a backup that lacks ten keys. GC must keep their values.
func TestGCKeepsValuesAfterARestoreThatNamesDoNotShow(t *testing.T) {
	t.Parallel()
	for _, sameTenure := range []bool{false, true} {
		srv := s3test.NewFake(t)
		// Set the clock back a day. GC detects the restore only because Last-Modified is later than
		// the time stored in the object.
		s := restart(t, srv, -1)
		f := claimAs(t, s, 5)
		backup := s3test.Download(t, srv, registerKey)
		putTen(t, s, f, 10)
		s3test.Overwrite(t, srv, registerKey, backup)
		s = restart(t, srv, 1)
		for i := 0; sameTenure && i < 12; i++ {
			s3test.Put(t, s, f, "small", []byte("v"))
		}
		for id := range int64(40) {
			f = claimAs(t, s, 6+id)
		}
		collected(t, s, f, s3compat.Collected{Waiting: 10})
		if found := wantRepaired(t, s, f).Found; len(found) != 10 {
			t.Errorf("found %+v, want the ten values", found)
		}
	}
}

func TestGCKeepsTheLastCopyOfAForgottenSmallValue(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	s := s3test.Open(t, srv, &s3compat.Options{Prefix: "p", Presigner: s3.NewPresignClient(srv.Client())})
	s3test.Put(t, s, claimAs(t, s, 5), "k", []byte("v"))
	s3test.WantErr(t, "presign", s3test.Second(s.PresignGet(t.Context(), s3test.Resource, "k", time.Hour, nil)), nil)
	s3test.Remove(t, srv, registerKey)
	s = restart(t, srv, 1)
	f := claimAs(t, s, 6)
	wantRefusedGC(t, s, srv, f)
	found := wantRepaired(t, s, f).Found
	if len(found) != 1 {
		t.Fatalf("found %+v", found)
	}
	wantCollectable(t, srv, 1)
	s3test.WantValue(t, s, found[0].Key, []byte("v"))
}

package s3compat_test

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

func wantRepaired(t *testing.T, s *s3compat.Store, f fencedstore.Fence) s3compat.Repaired {
	t.Helper()
	r, err := s.Repair(t.Context(), f)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// repairAndMoveBack runs Repair, and moves each recovered value back to its old key, as an operator
// would. It skips keys that exist, or that have several candidates.
func repairAndMoveBack(t *testing.T, s *s3compat.Store, f fencedstore.Fence) {
	t.Helper()
	candidates := map[string][]string{}
	for _, found := range wantRepaired(t, s, f).Found {
		candidates[found.Was] = append(candidates[found.Was], found.Key)
	}
	list, err := s.List(t.Context(), f.Resource, "")
	s3test.WantErr(t, "list", err, nil)
	for _, info := range list {
		delete(candidates, info.Key)
	}
	s3test.WantErr(t, "move back", s.Update(t.Context(), f, func(b *s3compat.Batch) (err error) {
		for was, keys := range candidates {
			if was != "" && len(keys) == 1 {
				err = errors.Join(err, b.Copy(keys[0], was), b.Delete(keys[0]))
			}
		}
		return err
	}), nil)
}

// wantCollectable runs GC on two later days, and checks that n objects remain. A negative n skips
// the count.
func wantCollectable(t *testing.T, srv s3test.Server, n int) {
	t.Helper()
	for day := range 2 {
		s := restart(t, srv, 2+day)
		collect(t, s, claimAs(t, s, int64(100+day)))
	}
	if left := s3test.Objects(t, srv, "p/invoices/d/"); n >= 0 && len(left) != n {
		t.Errorf("%d objects are left, want %d", len(left), n)
	}
}

func TestRepairFindsWhatTheRegisterHasForgotten(t *testing.T) {
	t.Parallel()
	for name, accident := range accidents {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			srv := s3test.NewFake(t)
			accident(t, restart(t, srv, 0), srv)
			s := restart(t, srv, 1)
			f := claimAs(t, s, 10)
			s3test.Put(t, s, f, "März/0", []byte("written since"))
			wantRefusedGC(t, s, srv, f)
			repairAndMoveBack(t, s, f)
			wantCollectable(t, srv, 10)
			s3test.WantValue(t, s, "März/0", []byte("written since"))
			for i := 1; i < 10; i++ {
				s3test.WantValue(t, s, fmt.Sprint("März/", i), s3test.Pattern(10<<10+i))
			}
			if list, err := s.List(t.Context(), s3test.Resource, ""); err != nil || len(list) != 11 {
				t.Errorf("got %d keys, %v, want the older März/0 to stay in lost+found", len(list), err)
			}
		})
	}
}

func TestRepairKeepsTheKeysOfOtherPages(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for name, damage := range damages {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			srv := s3test.NewFake(t)
			s := s3test.Open(t, srv, &s3compat.Options{Prefix: "p", InlineLimit: -1})
			s3test.WantErr(t, "fill", putMany(t.Context(), s, claimAs(t, s, 5), 400, "v"), nil)
			damage(t, srv, pagesOf(t, srv, `{"statements/`)[0])
			s = restart(t, srv, 1)
			f := claimAs(t, s, 6)
			if _, err := s.GC(t.Context(), f); !errors.Is(err, s3compat.ErrCorrupt) || !strings.Contains(err.Error(), "Repair") {
				t.Errorf("gc: got %v, want an ErrCorrupt that names Repair", err)
			}
			r := wantRepaired(t, s, f)
			if len(r.Unreadable) != 1 || len(r.Missing) != 0 {
				t.Fatalf("got %+v and %q, want one range", r.Unreadable, r.Missing)
			}
			wantCollectable(t, srv, -1)
			where := map[string]string{}
			for _, found := range r.Found {
				where[found.Was] = found.Key
			}
			for i := range 400 {
				key, lost := s3test.ManyKey(i), r.Unreadable[0]
				if key >= lost.From && (key < lost.To || lost.To == "") {
					s3test.WantErr(t, key, s3test.Second(s.Head(t.Context(), s3test.Resource, key)), fencedstore.ErrNotFound)
					key = where[key]
				}
				s3test.WantValue(t, s, key, []byte("v"))
			}
		})
	}
}

// The leaf pages of the key index hold the keys and the inline values. Repair must recover these
// even if the register or the root page is lost.
func TestRepairReadsLeavesThatNothingRefersTo(t *testing.T) {
	t.Parallel()
	for _, lost := range []string{"register", "root"} {
		t.Run(lost, func(t *testing.T) {
			t.Parallel()
			srv := s3test.NewFake(t)
			s := restart(t, srv, 0)
			f, long := claimAs(t, s, 5), strings.Repeat("ü", s3compat.MaxKey/2)
			s3test.WantErr(t, "put", s.Put(t.Context(), f, long, bytes.NewReader(s3test.Pattern(20_000)), &s3compat.PutOptions{Metadata: map[string]string{"a": "b"}}), nil)
			s3test.WantErr(t, "fill", putMany(t.Context(), s, f, 600, "v"), nil)
			s3test.Remove(t, srv, map[string]string{"register": registerKey, "root": pagesOf(t, srv, "fenced-branch")[0]}[lost])
			s = restart(t, srv, 1)
			repairAndMoveBack(t, s, claimAs(t, s, 6))
			wantCollectable(t, srv, -1)
			wantMany(t, s, 600)
			if o := s3test.WantValue(t, s, long, s3test.Pattern(20_000)); o.Metadata["a"] != "b" || o.SHA256 == "" {
				t.Errorf("got %+v, want the metadata and checksum", o.Info)
			}
		})
	}
}

func TestRepairListsKeysWhoseDataIsGone(t *testing.T) {
	t.Parallel()
	s, p, srv := s3test.Wired(t, &s3compat.Options{SettleTimeout: s3test.Briefly})
	f := claimAs(t, s, 5)
	putTen(t, s, f, 1)
	s3test.Remove(t, srv, s3test.Objects(t, srv, "p/invoices/d/")[3])
	p.Next(func(r *s3test.Request) bool { return r.Method == http.MethodGet && strings.Contains(r.Path, "/d/") }, s3test.SayDenied)
	s3test.NoVerdict(t, "repair without the right to read", s3test.Second(s.Repair(t.Context(), f)))
	p.Alter(func(r *s3test.Request, resp *s3test.Response) {
		if strings.Contains(r.Query, "list-type") { // simulate a stale, empty listing
			resp.Body = []byte("<R><IsTruncated>false</IsTruncated></R>")
			resp.Header.Del("Content-Length")
		}
	})
	if r := wantRepaired(t, s, f); !reflect.DeepEqual(r, s3compat.Repaired{Missing: []string{"März/3"}}) {
		t.Errorf("got %+v, want only März/3, as Missing", r)
	}
	if list, err := s.List(t.Context(), s3test.Resource, ""); err != nil || len(list) != 9 {
		t.Errorf("got %d keys, %v; want 9 and no error", len(list), err)
	}
}

func TestRepairChangesNoKeyOfAnIntactResource(t *testing.T) {
	t.Parallel()
	s3test.BothServers(t, func(t *testing.T, srv s3test.Server) {
		t.Helper()
		opts := &s3compat.Options{Prefix: s3test.FreshPrefix()}
		s := s3test.Open(t, srv, opts)
		old := claimAs(t, s, 5)
		putTen(t, s, old, 10)
		s3test.WantErr(t, "fill", putMany(t.Context(), s, old, 600, "v"), nil)
		s3test.Overwrite(t, srv, opts.Prefix+"/invoices/d/00000000000000000006/000000000004-UNDERWAY", []byte("v"))
		before, _ := s.List(t.Context(), s3test.Resource, "")
		if r := wantRepaired(t, s, claimAs(t, s, 6)); !reflect.DeepEqual(r, s3compat.Repaired{}) {
			t.Errorf("got %+v, want nothing repaired", r)
		}
		if after, err := s3test.Open(t, srv, opts).List(t.Context(), s3test.Resource, ""); err != nil || len(after) != 610 || !reflect.DeepEqual(before, after) {
			t.Errorf("got %d keys, %v, want the same 610", len(after), err)
		}
		s3test.WantErr(t, "older repair", s3test.Second(s.Repair(t.Context(), old)), fencedstore.ErrStale)
	})
}

// Restoring a backup loses ten keys. Their objects now look like abandoned uploads, but Repair must
// still recover them.
func TestRepairFindsValuesThatLookUncommitted(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	s := restart(t, srv, 0)
	f := claimAs(t, s, 5)
	backup := s3test.Download(t, srv, registerKey)
	putTen(t, s, f, 10)
	s3test.Overwrite(t, srv, registerKey, backup)
	s = restart(t, srv, 0)
	f = claimAs(t, s, 6)
	if first, second := wantRepaired(t, s, f), wantRepaired(t, s, f); len(first.Found) != 10 || !reflect.DeepEqual(first, second) {
		t.Errorf("got %+v, and then %+v, want the ten values twice", first, second)
	}
}

func TestRepairFindsTwoValuesOfAKeyInOrder(t *testing.T) {
	t.Parallel()
	srv, long := s3test.NewFake(t), strings.Repeat("ü", s3compat.MaxKey/2)
	s := restart(t, srv, 0)
	f := claimAs(t, s, 5)
	for i, key := range []string{"twice", "twice", long} {
		s3test.Put(t, s, f, key, s3test.Pattern(20_000+i))
	}
	s3test.Remove(t, srv, registerKey)
	s = restart(t, srv, 1)
	f = claimAs(t, s, 6)
	repairAndMoveBack(t, s, f)
	s3test.WantValue(t, s, long, s3test.Pattern(20_002))
	s3test.WantErr(t, "twice", s3test.Second(s.Head(t.Context(), s3test.Resource, "twice")), fencedstore.ErrNotFound)
	found := wantRepaired(t, s, f).Found
	if len(found) != 2 {
		t.Fatalf("found %+v, want both values", found)
	}
	for i := range found {
		s3test.WantValue(t, s, found[i].Key, s3test.Pattern(20_000+i))
	}
}

func TestRepairReadsThePredecessorOfALostPage(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	s := restart(t, srv, 0)
	f := claimAs(t, s, 5)
	s3test.WantErr(t, "fill", putMany(t.Context(), s, f, 600, "v"), nil)
	s3test.Put(t, s, f, s3test.ManyKey(300), []byte("changed"))
	collect(t, s, f)
	leaves := pagesOf(t, srv, `{"statements/`)
	s3test.Remove(t, srv, leaves[len(leaves)-1])
	s = restart(t, srv, 0)
	repairAndMoveBack(t, s, claimAs(t, s, 6))
	wantMany(t, s, 600)
	if list, err := s.List(t.Context(), s3test.Resource, s3compat.LostAndFound); err != nil || len(list) != 0 {
		t.Errorf("%d values are left over, %v", len(list), err)
	}
}

func TestRepairListsValuesOfTheWrongSize(t *testing.T) {
	t.Parallel()
	s, _, srv := s3test.Wired(t, nil)
	f := claimAs(t, s, 5)
	putTen(t, s, f, 1)
	s3test.Overwrite(t, srv, s3test.Objects(t, srv, "p/invoices/d/")[3], []byte("cut"))
	if r := wantRepaired(t, s, f); !reflect.DeepEqual(r, s3compat.Repaired{Damaged: []string{"März/3"}}) {
		t.Errorf("got %+v, want only März/3, as Damaged", r)
	}
}

func TestCompressingProxyIsNotTakenForDamage(t *testing.T) {
	t.Parallel()
	for _, path := range []string{"/register", "/d/"} {
		s, p, _ := s3test.Wired(t, &s3compat.Options{CacheSize: -1})
		f := claimAs(t, s, 5)
		s3test.WantErr(t, "fill", putMany(t.Context(), s, f, 600, "v"), nil)
		p.Alter(func(r *s3test.Request, resp *s3test.Response) {
			if r.Method == http.MethodGet && strings.Contains(r.Path, path) {
				resp.Body = bytes.Repeat([]byte{0x1f}, len(resp.Body))
				resp.Header.Set("Content-Encoding", "gzip")
			}
		})
		err := s3test.Second(s.List(t.Context(), s3test.Resource, ""))
		s3test.NoVerdict(t, "list", err)
		if !strings.Contains(fmt.Sprint(err), "gzip") {
			t.Errorf("got %v, want the encoding named", err)
		}
		_, _ = s.Repair(t.Context(), f)
		p.Alter(nil)
		wantMany(t, s, 600)
	}
}

package s3compat_test

import (
	"bytes"
	"errors"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

// wantFound runs GC, and checks that want is among the values that Repair has recovered.
func wantFound(t *testing.T, srv s3test.Server, r s3compat.Repaired, want []byte) {
	t.Helper()
	wantCollectable(t, srv, -1)
	s := restart(t, srv, 0)
	for _, found := range r.Found {
		if info, err := s.Head(t.Context(), s3test.Resource, found.Key); err == nil && info.Size == int64(len(want)) {
			s3test.WantValue(t, s, found.Key, want)
			return
		}
	}
	t.Errorf("none of %d found values has %d bytes", len(r.Found), len(want))
}

func TestRepairFindsARenamedValueWhosePageIsLost(t *testing.T) {
	t.Parallel()
	srv, value := s3test.NewFake(t), s3test.Pattern(20_000)
	s := restart(t, srv, 0)
	f := claimAs(t, s, 5)
	s3test.Put(t, s, f, "tmp", value)
	s3test.WantErr(t, "copy", s.Copy(t.Context(), f, "tmp", "report"), nil)
	s3test.WantErr(t, "fill", putMany(t.Context(), s, f, 600, "v"), nil)
	s3test.WantErr(t, "delete", s.Delete(t.Context(), f, "tmp"), nil)
	s3test.Remove(t, srv, pagesOf(t, srv, `{"report"`)[0])
	s = restart(t, srv, 0)
	wantFound(t, srv, wantRepaired(t, s, claimAs(t, s, 6)), value)
}

func TestRepairFindsAnObjectThatWasRestoredAfterARepair(t *testing.T) {
	t.Parallel()
	for _, nightBetween := range []bool{false, true} {
		srv, value := s3test.NewFake(t), s3test.Pattern(20_000)
		s := restart(t, srv, 0)
		s3test.Put(t, s, claimAs(t, s, 5), "k", value)
		object := s3test.Objects(t, srv, "p/invoices/d/")[0]
		s3test.Remove(t, srv, object)
		f := claimAs(t, s, 6)
		if r := wantRepaired(t, s, f); !slices.Equal(r.Missing, []string{"k"}) {
			t.Fatalf("got %+v, want k to be missing", r)
		}
		s3test.Overwrite(t, srv, object, value)
		if nightBetween {
			s = restart(t, srv, 1)
			f = claimAs(t, s, 7)
			collected(t, s, f, s3compat.Collected{Waiting: 1})
		}
		wantFound(t, srv, wantRepaired(t, s, f), value)
	}
}

func TestRepairFindsThePreviousValueOfADamagedKey(t *testing.T) {
	t.Parallel()
	for name, damage := range damages {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			srv, previous := s3test.NewFake(t), s3test.Pattern(20_000)
			s := restart(t, srv, 0)
			f := claimAs(t, s, 5)
			s3test.Put(t, s, f, "k", previous)
			s3test.Put(t, s, f, "k", s3test.Pattern(30_000))
			damage(t, srv, s3test.Objects(t, srv, "p/invoices/d/")[1])
			wantFound(t, srv, wantRepaired(t, s, claimAs(t, s, 6)), previous)
		})
	}
}

func TestRepairLeavesTheGarbageOfAnIntactResourceToGC(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	s := restart(t, srv, 0)
	f := claimAs(t, s, 5)
	putTen(t, s, f, 10)
	putTen(t, s, f, 10)
	if r := wantRepaired(t, s, claimAs(t, s, 6)); len(r.Found) != 0 {
		t.Errorf("found %+v", r.Found)
	}
	wantCollectable(t, srv, 10)
}

func TestRefusedWriteGetsOnlyAKeyInLostAndFound(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	dying := restart(t, s3test.Rejecting(t, srv, func(r *http.Request) (int, string) {
		if r.Method == http.MethodDelete {
			return http.StatusForbidden, "AccessDenied"
		}
		return 0, ""
	}), 0)
	s := restart(t, srv, 0)
	old, f := claimAs(t, dying, 5), claimAs(t, s, 6)
	s3test.WantErr(t, "put", dying.Put(t.Context(), old, "k", bytes.NewReader(s3test.Pattern(20_000)), nil), fencedstore.ErrStale)
	wantRepaired(t, s, f)
	if list, err := s.List(t.Context(), s3test.Resource, ""); err != nil || len(list) != 1 || !strings.HasPrefix(list[0].Key, s3compat.LostAndFound) {
		t.Errorf("got %+v, %v, want one key in lost+found", list, err)
	}
}

func TestGCWorksInACopiedBucket(t *testing.T) {
	t.Parallel()
	for _, repairFirst := range []bool{false, true} {
		srv := s3test.NewFake(t)
		s := s3test.Open(t, srv, &s3compat.Options{Prefix: "p", Presigner: s3.NewPresignClient(srv.Client())})
		// Simulate a copied bucket, where Last-Modified is later than the times that the Store
		// recorded.
		s3compat.SetNow(s, func() time.Time { return time.Now().AddDate(0, 0, -1) })
		f := claimAs(t, s, 5)
		s3test.Put(t, s, f, "large", s3test.Pattern(20_000))
		s3test.Put(t, s, f, "small", []byte("linked"))
		s3test.WantErr(t, "presign", s3test.Second(s.PresignGet(t.Context(), s3test.Resource, "small", time.Hour, nil)), nil)

		s = restart(t, srv, 0)
		f = claimAs(t, s, 6)
		if repairFirst {
			wantRepaired(t, s, f)
		}
		s3test.Put(t, s, f, "large", s3test.Pattern(30_000))
		s3test.Put(t, s, f, "small", []byte("replaced"))
		s = restart(t, srv, 1)
		f = claimAs(t, s, 7)
		// To GC, a copied bucket looks like a restored backup. So GC keeps the object that
		// PresignGet created, in case it is a lost value (Waiting: 1).
		collected(t, s, f, s3compat.Collected{Objects: 1, Bytes: 20_000, Waiting: 1})

		found := wantRepaired(t, s, f).Found
		if len(found) != 1 {
			t.Fatalf("found %+v, want the copy", found)
		}
		s3test.WantErr(t, "delete", s.Delete(t.Context(), f, found[0].Key), nil)
		wantCollectable(t, srv, 1)
	}
}

func TestPreviewRepairOnlyReads(t *testing.T) {
	t.Parallel()
	for name, accident := range accidents {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			srv := s3test.NewFake(t)
			accident(t, restart(t, srv, 0), srv)
			reader := s3test.Open(t, s3test.Rejecting(t, srv, func(r *http.Request) (int, string) {
				if r.Method != http.MethodGet && r.Method != http.MethodHead {
					t.Errorf("got a %s of %s, want only GET and HEAD", r.Method, r.URL.Path)
				}
				return 0, ""
			}), &s3compat.Options{Prefix: "p", ReadOnly: true})
			preview, err := reader.PreviewRepair(t.Context(), s3test.Resource)
			s3test.WantErr(t, "preview", err, nil)
			s := restart(t, srv, 0)
			if got := wantRepaired(t, s, claimAs(t, s, 10)); len(got.Found) != 10 || !reflect.DeepEqual(got, preview) {
				t.Errorf("got %+v after the preview %+v, want the ten values in both", got, preview)
			}
		})
	}
}

func TestRepairLeavesTheHoldersUnfinishedUploadAlone(t *testing.T) {
	t.Parallel()
	srv, ctx, value := s3test.NewFake(t), t.Context(), s3test.Pattern(20_000)
	s := s3test.Open(t, srv, &s3compat.Options{Prefix: "p", Grace: -1, Presigner: s3.NewPresignClient(srv.Client())})
	f := claimAs(t, s, 5)
	s3test.Put(t, s, f, "gone", value)
	s3test.Remove(t, srv, s3test.Objects(t, srv, "p/invoices/d/")[0])
	u, err := s.PresignPut(ctx, f, time.Minute)
	s3test.WantErr(t, "presign", err, nil)
	s3test.Send(t, u, value)
	for range 2 {
		if r := wantRepaired(t, s, f); len(r.Found) != 0 {
			t.Fatalf("found %+v", r.Found)
		}
		collect(t, s, f)
	}
	s3test.WantErr(t, "commit", s.CommitUpload(ctx, f, "k", u.Name, nil), nil)
	s3test.WantValue(t, s, "k", value)
}

func TestRepairFindsTheHoldersOwnValueAfterARestore(t *testing.T) {
	t.Parallel()
	srv, value := s3test.NewFake(t), s3test.Pattern(20_000)
	s := restart(t, srv, -1)
	f := claimAs(t, s, 5)
	backup := s3test.Download(t, srv, registerKey)
	s3test.Put(t, s, f, "k", value)
	s3test.Overwrite(t, srv, registerKey, backup)
	s = restart(t, srv, 0)
	wantFound(t, srv, wantRepaired(t, s, claimAs(t, s, 5)), value)
}

func TestRepairFindsThePreviousValueOnceADamagedObjectIsDeleted(t *testing.T) {
	t.Parallel()
	srv, previous := s3test.NewFake(t), s3test.Pattern(20_000)
	s := restart(t, srv, 0)
	f := claimAs(t, s, 5)
	s3test.Put(t, s, f, "k", previous)
	s3test.Put(t, s, f, "k", s3test.Pattern(30_000))
	object := s3test.Objects(t, srv, "p/invoices/d/")[1]
	s3test.Overwrite(t, srv, object, make([]byte, 30_000))
	if r := wantRepaired(t, s, claimAs(t, s, 6)); len(r.Damaged)+len(r.Found) != 0 {
		t.Fatalf("got %+v, want damage of the same size to go unseen", r)
	}
	s3test.Remove(t, srv, object)
	wantFound(t, srv, wantRepaired(t, s, claimAs(t, s, 7)), previous)
}

func TestSecondRepairDoesNotNestFoundKeys(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	s := restart(t, srv, 0)
	f := claimAs(t, s, 5)
	s3test.WantErr(t, "fill", putMany(t.Context(), s, f, 600, "v"), nil)
	s3test.WantErr(t, "refill", putMany(t.Context(), s, f, 600, "w"), nil)
	for id := range int64(2) {
		before := s3test.Objects(t, srv, "p/invoices/d/")
		s3test.Put(t, s, f, "gone", s3test.Pattern(20_000))
		s3test.Remove(t, srv, slices.DeleteFunc(s3test.Objects(t, srv, "p/invoices/d/"), func(key string) bool {
			return slices.Contains(before, key) || len(s3test.Download(t, srv, key)) != 20_000
		})[0])
		f = claimAs(t, s, 6+id)
		all := wantRepaired(t, s, f).Found
		if len(all) < 600 {
			t.Fatalf("found %d values, want the 600 replaced ones", len(all))
		}
		s3test.WantErr(t, "delete", s.Update(t.Context(), f, func(b *s3compat.Batch) (err error) {
			for _, found := range all {
				if strings.Count(found.Key, s3compat.LostAndFound) != 1 || strings.Contains(found.Was, s3compat.LostAndFound) {
					t.Fatalf("found %+v", found)
				}
				err = errors.Join(err, b.Delete(found.Key))
			}
			return err
		}), nil)
	}
}

package s3compat_test

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

// world is a resource under test, and a model of its content. Every Put writes a unique value.
type world struct {
	t   *testing.T
	srv s3test.Server
	rnd *rand.Rand
	s   *s3compat.Store
	f   fencedstore.Fence

	puts    int
	live    map[string]string // expected value of each key
	backups [][]byte          // earlier copies of the register
	removed map[string][]byte // deleted objects, which the test may restore
}

func (w *world) newProcess() {
	w.s = s3test.Open(w.t, w.srv, &s3compat.Options{Prefix: "p", Grace: -1, InlineLimit: 100})
	w.f = claimAs(w.t, w.s, w.f.ID+1)
}

// key returns a random key that is so long that a few dozen fill several index pages.
func (w *world) key() string {
	return fmt.Sprintf("%03d/%s", w.rnd.IntN(300), strings.Repeat("k", 900+w.rnd.IntN(2)*100))
}

func (w *world) liveKey() string {
	return slices.Sorted(maps.Keys(w.live))[w.rnd.IntN(len(w.live))]
}

func (w *world) put(b *s3compat.Batch, key string, padding int) error {
	w.puts++
	w.live[key] = fmt.Sprintf("<value %d>%s", w.puts, strings.Repeat(".", padding))
	return b.Put(w.t.Context(), key, strings.NewReader(w.live[key]), nil)
}

func (w *world) fill(n int) {
	s3test.WantErr(w.t, "fill", w.s.Update(w.t.Context(), w.f, func(b *s3compat.Batch) error {
		for range n {
			if err := w.put(b, w.key(), 200*(w.rnd.IntN(5)/4)); err != nil {
				return err
			}
		}
		return nil
	}), nil)
}

func (w *world) work() {
	ctx, from, to := w.t.Context(), w.liveKey(), w.key()
	switch w.rnd.IntN(10) {
	case 0:
		w.f = claimAs(w.t, w.s, w.f.ID+1)
	case 1:
		collect(w.t, w.s, w.f)
	case 2:
		w.backups = append(w.backups, s3test.Download(w.t, w.srv, registerKey))
	case 3:
		w.fill(20)
	case 4, 5:
		s3test.WantErr(w.t, "replace", w.s.Update(ctx, w.f, func(b *s3compat.Batch) error { return w.put(b, from, 200) }), nil)
	default: // rename
		s3test.WantErr(w.t, "copy", w.s.Copy(ctx, w.f, from, to), nil)
		w.live[to] = w.live[from]
		if from != to {
			s3test.WantErr(w.t, "delete", w.s.Delete(ctx, w.f, from), nil)
			delete(w.live, from)
		}
	}
}

func (w *world) accident() {
	objects := s3test.Objects(w.t, w.srv, "p/invoices/d/")
	kind := w.rnd.IntN(8)
	if kind < 4 {
		objects = slices.DeleteFunc(objects, func(key string) bool { return bytes.HasPrefix(s3test.Download(w.t, w.srv, key), []byte("<value")) })
	}
	switch {
	case kind == 7:
		s3test.Remove(w.t, w.srv, registerKey)
	case kind == 6:
		s3test.Overwrite(w.t, w.srv, registerKey, w.backups[w.rnd.IntN(len(w.backups))])
	case len(objects) == 0:
	case kind == 0:
		s3test.Overwrite(w.t, w.srv, objects[w.rnd.IntN(len(objects))], []byte("junk"))
	default:
		key := objects[w.rnd.IntN(len(objects))]
		w.removed[key] = s3test.Download(w.t, w.srv, key)
		s3test.Remove(w.t, w.srv, key)
	}
}

func (w *world) readAll() map[string]bool {
	list, err := w.s.List(w.t.Context(), s3test.Resource, "")
	s3test.WantErr(w.t, "list", err, nil)
	values := map[string]bool{}
	for _, info := range list {
		o, err := w.s.Get(w.t.Context(), s3test.Resource, info.Key, nil)
		if err != nil {
			continue
		}
		value, err := io.ReadAll(o.Body)
		_ = o.Body.Close()
		values[string(value)] = values[string(value)] || err == nil
	}
	return values
}

// repairAndCollect runs Repair and GC. Every live value whose bytes were still in the bucket must
// be readable afterwards.
func (w *world) repairAndCollect() {
	var bucket []byte
	for _, key := range s3test.Objects(w.t, w.srv, "p/invoices/") {
		bucket = append(bucket, s3test.Download(w.t, w.srv, key)...)
	}
	preview, err := s3test.Open(w.t, w.srv, &s3compat.Options{Prefix: "p", ReadOnly: true}).PreviewRepair(w.t.Context(), s3test.Resource)
	s3test.WantErr(w.t, "preview", err, nil)
	w.newProcess()
	if got := wantRepaired(w.t, w.s, w.f); !reflect.DeepEqual(got, preview) {
		w.t.Errorf("got the report %.80v, want that of the preview, %.80v", got, preview)
	}
	for range 2 {
		collect(w.t, w.s, w.f)
		w.f = claimAs(w.t, w.s, w.f.ID+1)
	}
	readable := w.readAll()
	for key, value := range w.live {
		if bytes.Contains(bucket, []byte(value)) && !readable[value] {
			w.t.Errorf("%.12s of key %.3s was intact, and is lost", value, key)
		}
	}
}

func TestRepairAndGCKeepEveryIntactValue(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	seeds := uint64(6)
	if testenv.Full() {
		seeds = 24
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			w := &world{t: t, srv: s3test.NewFake(t), rnd: rand.New(rand.NewPCG(seed, 1)), live: map[string]string{}, removed: map[string][]byte{}}
			w.newProcess()
			w.backups = append(w.backups, s3test.Download(t, w.srv, registerKey))
			w.fill(10 + w.rnd.IntN(120))
			for range 25 {
				w.work()
			}
			for range 1 + w.rnd.IntN(4) {
				w.accident()
			}
			w.repairAndCollect()
			for key, body := range w.removed {
				s3test.Overwrite(t, w.srv, key, body)
			}
			w.repairAndCollect()
		})
	}
}

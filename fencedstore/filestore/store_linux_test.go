package filestore

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/storetest"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/reusetest"
)

func fence(id int64) fencedstore.Fence { return fencedstore.Fence{Resource: "r", ID: id, Holder: "h"} }

func must(tb testing.TB, err error) {
	tb.Helper()
	wantErr(tb, err, nil)
}

func wantErr(tb testing.TB, got, want error) {
	tb.Helper()
	if !errors.Is(got, want) {
		tb.Fatalf("got %v, want %v", got, want)
	}
}

func open(tb testing.TB, dir string) *Store {
	tb.Helper()
	s, err := Open(dir, nil)
	must(tb, err)
	return s
}

func seeded(t *testing.T, dir string) *Store {
	t.Helper()
	s := open(t, dir)
	must(t, s.Claim(t.Context(), fence(1)))
	must(t, s.WriteFile(t.Context(), fence(1), "file", []byte("old")))
	return s
}

func wantFile(t *testing.T, s *Store, name, want string) {
	t.Helper()
	if got, err := os.ReadFile(filepath.Join(s.root, name)); err != nil || string(got) != want {
		t.Fatalf("%s: got %.40q, %v, want %q", name, got, err, want)
	}
}

// keyed adapts a Store for storetest. It escapes keys, because the test keys "k" and "k/k" cannot
// both be files.
type keyed struct{ *Store }

func (k keyed) Write(ctx context.Context, f fencedstore.Fence, key string, value []byte) error {
	if value == nil {
		return k.Remove(ctx, f, "keys/"+url.PathEscape(key))
	}
	return k.WriteFile(ctx, f, "keys/"+url.PathEscape(key), value)
}

func (k keyed) Read(ctx context.Context, key string) ([]byte, error) {
	return k.ReadFile(ctx, "keys/"+url.PathEscape(key))
}

func TestConformance(t *testing.T) {
	t.Parallel()
	h := storetest.Harness{
		Reports:  true,
		Parallel: true,
		New:      func(tb testing.TB) fencedstore.Store { tb.Helper(); return keyed{open(tb, tb.TempDir())} },
		Reopen: func(tb testing.TB, s fencedstore.Store) fencedstore.Store {
			tb.Helper()
			k, _ := s.(keyed)
			return keyed{open(tb, k.root)}
		},
		NilContext: true,
		ReadOnly:   readOnlyView,
		Interrupt: func(tb testing.TB, s fencedstore.Store, meanwhile func()) fencedstore.Store {
			tb.Helper()
			k, _ := s.(keyed)
			other := open(tb, k.root)
			other.step = func(step string) {
				if step == "renamed" {
					meanwhile()
				}
			}
			return keyed{other}
		},
		Forget: func(tb testing.TB, s fencedstore.Store) (int64, error) {
			tb.Helper()
			k, _ := s.(keyed)
			age(tb, k.root, day)
			return k.Forget(tb.Context(), time.Hour, nil)
		},
		Check: func(tb testing.TB, unsafe bool) error {
			tb.Helper()
			s := open(tb, tb.TempDir())
			must(tb, os.Chmod(s.root, map[bool]fs.FileMode{false: 0o770, true: 0o777}[unsafe]))
			// Ignore the other durability warnings, which depend on the machine.
			if slices.Contains(findingNames(tb, s), "permissions") {
				return errors.New("permissions")
			}
			return s.Check(tb.Context())
		},
	}
	storetest.Run(t, h)
	reusetest.Run(t, h)
}

// readOnlyView mounts the directory of s once more, read-only.
func readOnlyView(tb testing.TB, s fencedstore.Store) (fencedstore.Store, func()) {
	tb.Helper()
	k, _ := s.(keyed)
	at := testenv.NewDisk(tb, 1<<20).Path
	must(tb, syscall.Mount(k.root, at, "", syscall.MS_BIND, ""))
	must(tb, syscall.Mount("", at, "", syscall.MS_BIND|syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
	view := open(tb, at)
	wantErr(tb, view.Check(tb.Context()), syscall.EROFS)
	return keyed{view}, func() { must(tb, syscall.Unmount(at, syscall.MNT_DETACH)) }
}

func TestOpenRefusesWhatItCannotFence(t *testing.T) {
	t.Parallel()
	root := seeded(t, t.TempDir()).root
	for dir, want := range map[string]error{
		"": fencedstore.ErrInvalidArgument, "/proc": errors.ErrUnsupported,
		root + "/missing": fs.ErrNotExist, root + "/file": syscall.ENOTDIR,
	} {
		_, err := Open(dir, nil)
		wantErr(t, err, want)
	}
	_, err := Open(root, &Options{FileMode: 644})
	wantErr(t, err, fencedstore.ErrInvalidArgument)
}

func TestNamesStayInsideTheRootAndOutOfTheRecords(t *testing.T) {
	t.Parallel()
	outer := seeded(t, t.TempDir())
	must(t, os.Mkdir(outer.root+"/root", 0o700))
	s, ctx := seeded(t, outer.root+"/root"), t.Context()
	for link, to := range map[string]string{"up": "..", "abs": outer.root, "records": recordsName, "link": "../file"} {
		must(t, os.Symlink(to, filepath.Join(s.root, link)))
	}
	must(t, syscall.Mkfifo(s.root+"/pipe", 0o600))
	for _, name := range []string{
		"", "..", "../file", "a/../../file", outer.root + "/file", "up/file", "abs/file", "up/new/file", "link", "pipe",
		".fenced", "./.fenced/x", ".FENCED/x", "a/.fenced/x", "records/x", "file/x", "a/", "a\x00", "\xff",
		strings.Repeat("n", 256), strings.Repeat("n/", 2048) + "n",
	} {
		_, readErr := s.ReadFile(ctx, name)
		for _, err := range []error{s.WriteFile(ctx, fence(1), name, nil), s.Remove(ctx, fence(1), name), readErr} {
			wantErr(t, err, fencedstore.ErrInvalidArgument)
		}
		if _, err := fs.Stat(s.FS(), name); err == nil {
			t.Errorf("FS opens %q", name)
		}
	}
	wantFile(t, outer, "file", "old")

	must(t, s.WriteFile(ctx, fence(1), "./dir//März 2026/a.csv", []byte("typed")))
	wantErr(t, s.Remove(ctx, fence(1), "dir"), fencedstore.ErrInvalidArgument)
	wantFile(t, s, "dir/März 2026/a.csv", "typed")
	must(t, fstest.TestFS(s.FS(), "file", "dir/März 2026/a.csv"))
	if names, _ := fs.Glob(s.FS(), "*"); strings.Join(names, " ") != "dir file" {
		t.Errorf("FS lists %q", names)
	}
}

func TestFailedWriteLeavesTheOldFileAndNoLitter(t *testing.T) {
	t.Parallel()
	s := seeded(t, t.TempDir())
	ctx, cancel := context.WithCancel(t.Context())
	write := func(then func() error) error {
		return s.WriteStream(ctx, fence(1), "file", func(w io.Writer) error { _, _ = io.WriteString(w, "new"); return then() })
	}
	wantErr(t, write(func() error { return fs.ErrNotExist }), fs.ErrNotExist)
	func() {
		defer func() { _ = recover() }()
		t.Error("no panic:", write(func() error { panic("fn") }))
	}()
	wantErr(t, write(func() error { cancel(); return nil }), context.Canceled)
	wantFile(t, s, "file", "old")
	if left, _ := filepath.Glob(string(s.records("r")) + "/1.*/*"); len(left) > 0 {
		t.Errorf("left behind: %q", left)
	}
}

func TestFullDiskKeepsTheOldFile(t *testing.T) {
	t.Parallel()
	disk := testenv.NewDisk(t, 1<<20)
	s, ctx := seeded(t, disk.Path), t.Context()
	disk.Fill(t)
	wantErr(t, s.WriteStream(ctx, fence(1), "file", func(w io.Writer) error {
		_, _ = w.Write(make([]byte, 1<<16)) // ignore the error, as callers of Fprintf often do
		return nil
	}), syscall.ENOSPC)
	wantFile(t, s, "file", "old")
	must(t, s.Remove(ctx, fence(1), "file"))
	must(t, s.WriteFile(ctx, fence(1), "file", []byte("new")))
}

func TestWriterEndsWithItsFunction(t *testing.T) {
	t.Parallel()
	s := seeded(t, t.TempDir())
	var kept io.Writer
	s.step = func(step string) {
		if step == "renamed" {
			_, err := io.WriteString(kept, "late")
			wantErr(t, err, fs.ErrClosed)
		}
	}
	must(t, s.WriteStream(t.Context(), fence(1), "file", func(w io.Writer) error { kept = w; return nil }))
	wantFile(t, s, "file", "")
}

func TestReplacedFileKeepsItsMode(t *testing.T) {
	t.Parallel()
	s, err := Open(seeded(t, t.TempDir()).root, &Options{FileMode: 0o600})
	must(t, err)
	must(t, os.Chmod(s.root+"/file", 0o770))
	for name, want := range map[string]fs.FileMode{"file": 0o770, "new": 0o600} {
		must(t, s.WriteFile(t.Context(), fence(1), name, nil))
		info, err := fs.Stat(s.FS(), name)
		must(t, err)
		if info.Mode() != want {
			t.Errorf("%s: got %v, want %v", name, info.Mode(), want)
		}
	}
}

func TestDamagedMarkRefusesWritesAndClaims(t *testing.T) {
	t.Parallel()
	rename := func(to string) func(string) error {
		return func(file string) error { return os.Rename(file, strings.Replace(file, "/mark/1.1.", "/mark/"+to, 1)) }
	}
	for name, damage := range map[string]func(markFile string) error{
		"deleted":      os.Remove,
		"no directory": func(file string) error { return os.RemoveAll(filepath.Dir(file)) },
		"two holders":  func(file string) error { return os.Link(file, filepath.Dir(file)+"/"+mark{id: 1}.name()) },
		"one of two":   func(file string) error { return os.Link(file, file+"0") },
		"lowered":      rename("1.0."),
		"later format": rename("2.1."),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, ctx := seeded(t, t.TempDir()), t.Context()
			m, err := s.records("r").read()
			must(t, errors.Join(err, damage(s.records("r").markFile(m))))
			wantErr(t, s.WriteFile(ctx, fence(1), "file", nil), ErrCorrupt)
			wantErr(t, s.Remove(ctx, fence(1), "file"), ErrCorrupt)
			wantErr(t, s.Claim(ctx, fence(2)), ErrCorrupt)
			wantFile(t, s, "file", "old")
		})
	}
}

// The fixture is in on-disk format 1, without empty directories, as some backups restore it. Its
// one file name records a claim of fence 41, which the Store must enforce.
func TestFormat1Opens(t *testing.T) {
	t.Parallel()
	s, ctx := open(t, t.TempDir()), t.Context()
	must(t, os.CopyFS(s.root, fstest.MapFS{
		".fenced/454349e422f05297191ead13e21d3db520e5abef52055e4964b82fb213f593a1/mark/1.41.aaa9402664f1a41f40ebbc52c9993eb6.NONCE.e6a7a7a6": {},
	}))
	wantErr(t, s.Claim(ctx, fence(40)), fencedstore.ErrStale)
	must(t, s.WriteFile(ctx, fence(41), "file", nil))
	must(t, s.Claim(ctx, fence(42)))
	wantErr(t, s.WriteFile(ctx, fence(41), "file", nil), fencedstore.ErrStale)
	must(t, s.WriteFile(ctx, fence(42), "file", nil))
}

func FuzzNames(f *testing.F) {
	f.Add(mark{id: 5, holder: "ab", nonce: "N"}.name())
	f.Add("a/../.fenced/b")
	f.Fuzz(func(t *testing.T, name string) {
		if m, ok := parseMark(name); ok && (m.id < 0 || m.name() != name) {
			t.Errorf("%q is read as %v", name, m)
		}
		dirs, base, err := splitName(name)
		path := strings.Join(append(dirs, base), "/")
		if err == nil && (!filepath.IsLocal(path) || strings.Contains("/"+path+"/", "/.fenced/")) {
			t.Errorf("%q leads to %q", name, path)
		}
	})
}

func TestOuterStoreRefusesToWriteBelowAnotherRoot(t *testing.T) {
	t.Parallel()
	outer, ctx := seeded(t, t.TempDir()), t.Context()
	must(t, os.MkdirAll(outer.root+"/a/reports", 0o777))
	var inner *Store
	wantErr(t, outer.WriteStream(ctx, fence(1), "a/reports/file", func(io.Writer) error {
		inner = seeded(t, outer.root+"/a/reports")
		return nil
	}), fencedstore.ErrInvalidArgument)
	for _, name := range []string{"a/reports/file", "a/reports/new/file"} {
		wantErr(t, outer.WriteFile(ctx, fence(1), name, nil), fencedstore.ErrInvalidArgument)
		wantErr(t, outer.Remove(ctx, fence(1), name), fencedstore.ErrInvalidArgument)
	}
	wantFile(t, inner, "file", "old")
	_, err := outer.ReadFile(ctx, "a/reports/file")
	must(t, errors.Join(err, outer.WriteFile(ctx, fence(1), "a/file", nil)))
}

func TestNilContextIsAnInvalidArgument(t *testing.T) {
	t.Parallel()
	s := seeded(t, t.TempDir())
	var ctx context.Context
	_, readErr := s.ReadFile(ctx, "file")
	_, forgetErr := s.Forget(ctx, day, nil)
	_, checkErr := s.CheckDurability(ctx)
	for _, err := range []error{
		forgetErr, checkErr, s.Check(ctx),
		readErr, s.Claim(ctx, fence(2)), s.WriteFile(ctx, fence(1), "file", nil), s.Remove(ctx, fence(1), "file"),
	} {
		wantErr(t, err, fencedstore.ErrInvalidArgument)
	}
}

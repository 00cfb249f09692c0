package filestore

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
)

// deployment is a directory with the releases "old" and "new", and a link "current" to the old
// release. Each release has a directory "data" of its own, and a link "shared" to a common directory.
type deployment string

func deploy(t *testing.T) deployment {
	t.Helper()
	d := deployment(t.TempDir())
	must(t, os.Mkdir(d.path("shared"), 0o777))
	for _, release := range []string{"old", "new"} {
		must(t, os.MkdirAll(d.path(release+"/data"), 0o777))
		must(t, os.Symlink("../shared", d.path(release+"/shared")))
	}
	must(t, d.switchTo("old"))
	return d
}

func (d deployment) path(name string) string { return string(d) + "/" + name }

func (d deployment) switchTo(release string) error {
	return errors.Join(os.Symlink(release, d.path("next")), os.Rename(d.path("next"), d.path("current")))
}

// wantRootError checks that err matches want, and can be taken neither for a missing file nor for
// an unknown outcome.
func wantRootError(t *testing.T, call string, err, want error) {
	t.Helper()
	misleads := errors.Is(err, fs.ErrNotExist) || errors.Is(err, fencedstore.ErrNotFound) || errors.Is(err, fencedstore.ErrUnknownOutcome)
	if !errors.Is(err, want) || misleads {
		t.Errorf("%s: got %v, want %v", call, err, want)
	}
}

func wantMoved(t *testing.T, call string, err error) {
	t.Helper()
	wantRootError(t, call, err, fencedstore.ErrInvalidArgument)
}

func listTree(t *testing.T, dir string) (entries []string) {
	t.Helper()
	must(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil {
			entries = append(entries, fmt.Sprint(path, info.Size(), info.ModTime()))
		}
		return err
	}))
	return entries
}

func TestEveryCallFailsOnceTheDirectoryLeadsElsewhere(t *testing.T) {
	t.Parallel()
	switchToNew := func(d deployment) error { return d.switchTo("new") }
	moveAway := func(d deployment) error { return os.Rename(d.path("old"), d.path("gone")) }
	for name, c := range map[string]struct {
		dir    string
		want   error
		change func(deployment) error
	}{
		"switched link":         {"current", fencedstore.ErrInvalidArgument, switchToNew},
		"below a switched link": {"current/data", fencedstore.ErrInvalidArgument, switchToNew},
		"old release is gone": {"current", fencedstore.ErrInvalidArgument, func(d deployment) error {
			return errors.Join(switchToNew(d), moveAway(d))
		}},
		"directory became a link": {"old", fencedstore.ErrInvalidArgument, func(d deployment) error {
			return errors.Join(moveAway(d), os.Symlink("new", d.path("old")))
		}},
		"renamed directory": {"old", syscall.ESTALE, moveAway},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := deploy(t)
			ctx := t.Context()
			s := seeded(t, d.path(c.dir))
			view := s.FS()
			age(t, s.root, day)
			must(t, c.change(d))
			before := listTree(t, string(d))

			_, err := s.ReadFile(ctx, "file")
			wantRootError(t, "ReadFile", err, c.want)
			_, err = view.Open("file")
			wantRootError(t, "FS.Open", err, c.want)
			_, err = fs.ReadDir(view, ".")
			wantRootError(t, "FS.ReadDir", err, c.want)
			_, err = s.Forget(ctx, day/2, &ForgetOptions{OneCounter: true})
			wantRootError(t, "Forget", err, c.want)
			_, err = s.CheckDurability(ctx)
			wantRootError(t, "CheckDurability", err, c.want)
			wantRootError(t, "Check", s.Check(ctx), c.want)
			wantRootError(t, "WriteFile", s.WriteFile(ctx, fence(1), "dir/file", nil), c.want)
			wantRootError(t, "Remove", s.Remove(ctx, fence(1), "file"), c.want)
			wantRootError(t, "Remove of a missing file", s.Remove(ctx, fence(1), "missing"), c.want)
			wantRootError(t, "Claim", s.Claim(ctx, fence(2)), c.want)

			if after := listTree(t, string(d)); !slices.Equal(after, before) {
				t.Errorf("got %q, want %q", after, before)
			}
		})
	}
}

// Many deployments delete the link, and then make it anew. A reader must not take its files for missing
// in between, least of all through fs.Glob, which hides every error.
func TestWithoutItsLinkTheStoreReadsButDoesNotWrite(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(deployment) error{
		"dangling link": func(d deployment) error { return d.switchTo("missing") },
		"deleted link":  func(d deployment) error { return os.Remove(d.path("current")) },
	} {
		d := deploy(t)
		ctx := t.Context()
		s := seeded(t, d.path("current/shared"))
		must(t, change(d))
		wantRootError(t, name+": WriteFile", s.WriteFile(ctx, fence(1), "file", nil), syscall.ESTALE)
		wantRootError(t, name+": Remove", s.Remove(ctx, fence(1), "file"), syscall.ESTALE)
		wantRootError(t, name+": Claim", s.Claim(ctx, fence(2)), syscall.ESTALE)
		wantRootError(t, name+": Check", s.Check(ctx), syscall.ESTALE)
		wantFile(t, s, "file", "old")
		if found, err := fs.Glob(s.FS(), "f*"); err != nil || !slices.Equal(found, []string{"file"}) {
			t.Errorf("%s: Glob: got %q, %v; want the file", name, found, err)
		}
	}
}

func TestViewOfASwitchedStoreShortensAnOversizedName(t *testing.T) {
	t.Parallel()
	d := deploy(t)
	s := seeded(t, d.path("current"))
	must(t, d.switchTo("new"))
	_, err := s.FS().Open(strings.Repeat("a", 1<<20))
	if !errors.Is(err, fencedstore.ErrInvalidArgument) || len(err.Error()) > 1000 {
		t.Errorf("got %.100v, want a short ErrInvalidArgument", err)
	}
}

func TestParentOfALinkIsNotMistaken(t *testing.T) {
	t.Parallel()
	d := deploy(t)
	must(t, os.Symlink("old/data", d.path("work")))
	must(t, os.Mkdir(d.path("old/out"), 0o777))
	must(t, os.Mkdir(d.path("out"), 0o777))
	_, err := Open(d.path("work/../out"), nil) // old/out for the kernel, and out for filepath.Clean
	wantErr(t, err, fencedstore.ErrInvalidArgument)
	_, err = Open(d.path("old/../out"), nil)
	must(t, err)
}

func TestSwitchDuringAChangeLeavesTheOldFile(t *testing.T) {
	t.Parallel()
	d := deploy(t)
	ctx := t.Context()
	s := seeded(t, d.path("current"))
	wantMoved(t, "WriteStream", s.WriteStream(ctx, fence(1), "dir/file", func(io.Writer) error { return d.switchTo("new") }))
	_, err := os.Stat(d.path("old/dir"))
	wantErr(t, err, fs.ErrNotExist)

	for step, change := range map[string]func() error{
		"sealed":  func() error { return s.WriteFile(ctx, fence(1), "file", []byte("new")) },
		"checked": func() error { return s.Remove(ctx, fence(1), "file") },
	} {
		must(t, d.switchTo("old"))
		s.step = func(reached string) {
			if reached == step {
				must(t, d.switchTo("new"))
			}
		}
		wantMoved(t, "switch at "+step, change())
		wantFile(t, s, "file", "old")
	}

	// A deployment that is rolled back finds the store and its fence in working order.
	s.step = func(string) {}
	must(t, d.switchTo("old"))
	must(t, s.WriteFile(ctx, fence(1), "file", []byte("new")))
}

func TestSharedDirectoryBelowASwitchedLinkKeepsWorking(t *testing.T) {
	t.Parallel()
	d := deploy(t)
	ctx := t.Context()
	s := seeded(t, d.path("current/shared"))
	must(t, s.WriteStream(ctx, fence(1), "file", func(w io.Writer) error {
		_, err := io.WriteString(w, "new")
		return errors.Join(err, d.switchTo("new"), os.RemoveAll(d.path("old")))
	}))
	successor := open(t, d.path("current/shared"))
	wantFile(t, successor, "file", "new")
	must(t, s.Check(ctx))
	must(t, successor.Claim(ctx, fence(2)))
	wantErr(t, s.Remove(ctx, fence(1), "file"), fencedstore.ErrStale)
	must(t, s.Claim(ctx, fence(3)))
}

func TestSwitchIsNoticedThroughARelativePath(t *testing.T) {
	d := deploy(t)
	t.Chdir(string(d))
	above := seeded(t, "current/data")
	t.Chdir(d.path("current"))
	inside := seeded(t, ".")
	t.Chdir(t.TempDir())
	must(t, above.WriteFile(t.Context(), fence(1), "file", nil))

	must(t, d.switchTo("new"))
	wantMoved(t, "current/data", above.WriteFile(t.Context(), fence(1), "file", nil))
	wantMoved(t, ".", inside.WriteFile(t.Context(), fence(1), "file", nil))
}

func TestChangeDoesNotMissADirectoryThatACopyReplaces(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	s := seeded(t, deploy(t).path("old/data"))
	replaceRoot := func() {
		aside := t.TempDir() + "/aside"
		must(t, os.Rename(s.root, aside))
		must(t, os.CopyFS(s.root, os.DirFS(aside)))
	}

	// The copy has only the first half of the unfinished file.
	wantMoved(t, "WriteStream", s.WriteStream(ctx, fence(1), "file", func(w io.Writer) error {
		_, _ = io.WriteString(w, "first half")
		replaceRoot()
		_, err := io.WriteString(w, ", second half")
		return err
	}))
	wantFile(t, s, "file", "old")

	s.step = func(step string) {
		if step == "checked" {
			s.step = func(string) {}
			replaceRoot()
		}
	}
	must(t, s.Remove(ctx, fence(1), "file"))
	_, err := os.Stat(s.root + "/file")
	wantErr(t, err, fs.ErrNotExist)
}

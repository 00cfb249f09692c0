package filestore

import (
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
)

func findingNames(tb testing.TB, s *Store) (names []string) {
	tb.Helper()
	findings, err := s.CheckDurability(tb.Context())
	must(tb, err)
	for _, f := range findings {
		names = append(names, f.Name)
	}
	return names
}

func TestCheckLogsUnsafeSettingsAndChangesNothing(t *testing.T) {
	t.Parallel()
	outer := seeded(t, sharedDisk(t).Path)
	var log strings.Builder
	s, err := Open(place{mode: 0o777}.mkdir(t, outer.root+"/inner"), &Options{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	must(t, err)
	must(t, s.Check(t.Context()))
	if got, want := findingNames(t, s), []string{"persistence", "permissions", "nesting"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if strings.Count(log.String(), "level=WARN") != 3 {
		t.Errorf("got the log %q, want three warnings", log.String())
	}
	if names, err := listDir(s.root); err != nil || len(names) > 0 {
		t.Errorf("got %q, %v, want an empty root", names, err)
	}
}

func TestCheckFindsWhatStopsAClaim(t *testing.T) {
	t.Parallel()
	s, ctx := open(t, testRoots["setgid"].mkdir(t, sharedDisk(t).Path+"/root")), t.Context()
	check := func() error { return s.Check(ctx) }
	must(t, bob.do(check))
	wantErr(t, stranger.do(check), fs.ErrPermission)
	// Create the records directory as fenced 0.2.0 does, without write access for bob.
	must(t, alice.do(func() error { return os.Mkdir(s.recordsDir(), 0o777) }))
	wantErr(t, bob.do(check), fs.ErrPermission)
	must(t, os.Mkdir(s.recordsDir()+"/"+floorName, 0o777))
	wantErr(t, check(), ErrCorrupt)
	must(t, os.RemoveAll(s.root))
	wantErr(t, check(), syscall.ESTALE)
}

const mountinfo = `20 1 0:1 / / rw - overlay overlay rw,lowerdir=/a
21 20 8:1 / /data rw shared:1 - ext4 /dev/sda1 rw
22 21 8:2 / /data/a\040b rw - ext4 /dev/sda2 rw,nobarrier
23 20 0:2 / /run rw - ext4 /dev/sda3 rw
24 23 0:3 / /run rw - tmpfs  rw
`

func TestMountsThatLoseClaims(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]string{
		"/": "overlayfs", "/database": "overlayfs", "/data": "", "/data/a": "", "/data/a b/c": "nobarrier", "/run/x": "tmpfs",
	} {
		got := findMount(mountinfo, path).findings()
		if len(got) != min(len(want), 1) || want != "" && !strings.Contains(got[0].Text, want) {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
}

func FuzzMountinfo(f *testing.F) {
	f.Add(mountinfo, "/data")
	f.Fuzz(func(t *testing.T, text, path string) {
		if m := findMount(text, path); !strings.Contains(text, m.fsType) {
			t.Errorf("%q has no type %q", text, m.fsType)
		}
	})
}

func TestCheckWarnsByDefault(t *testing.T) {
	var log strings.Builder
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	root := t.TempDir()
	must(t, os.Chmod(root, 0o777))
	must(t, open(t, root).Check(t.Context()))
	if !strings.Contains(log.String(), "name=permissions") {
		t.Errorf("got the log %q, want a warning of the permissions", log.String())
	}
}

package filestore

import (
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

func copyOver(t *testing.T, from, to string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), "cp", "-a", from+"/.", to).CombinedOutput(); err != nil {
		t.Fatalf("cp: %v: %s", err, out)
	}
}

func wantOneMark(t *testing.T, r records) {
	t.Helper()
	if names, err := listDir(r.markDir()); err != nil || len(names) != 1 {
		t.Errorf("got the marks %q, %v, want one", names, err)
	}
}

func TestHighestMarkCountsAfterARestore(t *testing.T) {
	t.Parallel()
	for name, ids := range map[string][2]int64{"older backup": {9, 10}, "newer backup": {10, 9}, "same fence": {10, 10}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			backup, s, ctx := seeded(t, t.TempDir()), open(t, t.TempDir()), t.Context()
			must(t, backup.Claim(ctx, fence(ids[0])))
			must(t, s.Claim(ctx, fence(ids[1])))
			copyOver(t, backup.root, s.root)
			wantErr(t, s.WriteFile(ctx, fence(9), "file", nil), fencedstore.ErrStale)
			wantErr(t, s.Claim(ctx, fence(9)), fencedstore.ErrStale)
			wantFile(t, s, "file", "old")
			resume := pauseAt(t, s, "staged", func(s *Store) error { return s.WriteFile(ctx, fence(10), "file", nil) })
			must(t, s.Claim(ctx, fence(11)))
			wantErr(t, resume(), fencedstore.ErrStale)
			must(t, s.WriteFile(ctx, fence(11), "file", []byte("new")))
			wantOneMark(t, s.records("r"))
		})
	}
}

// Restoring a backup leaves two files that record the same claim. A write that has to recreate its
// staging directory must leave only one of them.
func TestHolderReplacesItsStagingAfterARestore(t *testing.T) {
	t.Parallel()
	backup, s := seeded(t, t.TempDir()), seeded(t, t.TempDir())
	copyOver(t, backup.root, s.root)
	must(t, s.records("r").revokeUpTo(t.Context(), 1))
	must(t, s.WriteFile(t.Context(), fence(1), "file", nil))
	wantOneMark(t, s.records("r"))
}

func TestClaimDoesNotDeleteAHigherMarkThatIsRestoredMeanwhile(t *testing.T) {
	t.Parallel()
	backup, s, ctx := seeded(t, t.TempDir()), seeded(t, t.TempDir()), t.Context()
	must(t, backup.Claim(ctx, fence(5)))
	resume := pauseAt(t, s, "prepared", func(s *Store) error { return s.Claim(ctx, fence(2)) })
	copyOver(t, backup.root, s.root)
	wantErr(t, resume(), fencedstore.ErrStale)
	must(t, s.WriteFile(ctx, fence(5), "file", nil))
}

func TestHighestFloorCountsAfterARestore(t *testing.T) {
	t.Parallel()
	s, backup, ctx := open(t, t.TempDir()), t.TempDir(), t.Context()
	forget := func(id int64) {
		must(t, s.Claim(ctx, fence(id)))
		_, err := s.forget(ctx, time.Now().Add(time.Hour), &ForgetOptions{OneCounter: true})
		must(t, err)
	}
	forget(1)
	copyOver(t, s.root, backup)
	forget(5)
	copyOver(t, backup, s.root)
	must(t, s.Check(ctx))
	wantErr(t, s.Claim(ctx, fence(5)), fencedstore.ErrStale)
	forget(6)
	wantOneMark(t, s.records("r").floor())
	_, err := os.Stat(string(s.records("r")))
	wantErr(t, err, os.ErrNotExist)
}

func TestWriteRevokesAStagingDirectoryThatWasRestored(t *testing.T) {
	t.Parallel()
	s, backup, ctx := seeded(t, t.TempDir()), t.TempDir(), t.Context()
	resume := pauseAt(t, s, "staged", func(s *Store) error { return s.WriteFile(ctx, fence(1), "file", []byte("stale")) })
	copyOver(t, s.root, backup)
	must(t, s.Claim(ctx, fence(2)))
	copyOver(t, backup, s.root)
	must(t, s.WriteFile(ctx, fence(2), "file", []byte("new")))
	wantErr(t, resume(), fencedstore.ErrStale)
	wantFile(t, s, "file", "new")
	wantOneMark(t, s.records("r"))
}

package filestore

import (
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

const day = 24 * time.Hour

func age(tb testing.TB, root string, by time.Duration) {
	tb.Helper()
	must(tb, filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		st, _ := info.Sys().(*syscall.Stat_t)
		return os.Chtimes(path, time.Unix(st.Atim.Unix()).Add(-by), info.ModTime().Add(-by))
	}))
}

func find(t *testing.T, root string, args ...string) {
	t.Helper()
	args = append(append([]string{root, "-mindepth", "1", "-ignore_readdir_race"}, args...), "-delete")
	if out, err := exec.CommandContext(t.Context(), "find", args...).CombinedOutput(); err != nil {
		t.Errorf("find: %v: %s", err, out)
	}
}

// cleanUp deletes old files, and empty files and directories, like tmpreaper or systemd-tmpfiles.
func cleanUp(t *testing.T, root string) {
	t.Helper()
	find(t, root, "-type", "f", "(", "-mtime", "+30", "-o", "-atime", "+30", ")")
	find(t, root, "-empty")
}

func TestResourceSurvivesCleanUpJobs(t *testing.T) {
	t.Parallel()
	s, ctx := seeded(t, t.TempDir()), t.Context()
	for id := int64(2); id < 10; id++ { // a job that claims a new fence once a year
		age(t, s.root, 365*day)
		cleanUp(t, s.root)
		must(t, s.Claim(ctx, fence(id)))
		cleanUp(t, s.root)
		must(t, s.WriteFile(ctx, fence(id), "file", []byte("new")))
		wantErr(t, s.Claim(ctx, fence(id-1)), fencedstore.ErrStale)
	}
	for range 8 { // a holder that keeps one fence for years
		age(t, s.root, 365*day)
		cleanUp(t, s.root)
		must(t, s.WriteFile(ctx, fence(9), "file", []byte("new")))
	}
}

func TestMarkOfTheLastReleaseSurvivesOnceItIsUsed(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	for _, use := range []func(*Store) error{
		func(s *Store) error { return s.Claim(ctx, fence(2)) },
		func(s *Store) error { return s.WriteFile(ctx, fence(1), "file", nil) },
	} {
		s := seeded(t, t.TempDir())
		m, err := s.records("r").read()
		must(t, err)
		must(t, os.Truncate(s.records("r").markFile(m), 0))
		must(t, os.Chtimes(s.records("r").markFile(m), time.Now(), time.Now()))
		age(t, s.root, 40*day)
		must(t, use(s))
		cleanUp(t, s.root)
		if after, err := s.records("r").read(); err != nil || after.id == 0 {
			t.Errorf("got mark %d, %v, want it kept", after.id, err)
		}
	}
}

// Some cleanup jobs delete files by ctime. Writes must refresh the mark file's timestamps, so that
// these jobs spare a long-held fence.
func TestWriteTouchesAMarkThatIsAnHourOld(t *testing.T) {
	t.Parallel()
	s, later := seeded(t, t.TempDir()), time.Now().Add(2*time.Hour)
	m, err := s.records("r").read()
	must(t, err)
	synctest.Test(t, func(t *testing.T) {
		<-time.After(time.Until(later))
		must(t, s.WriteFile(t.Context(), fence(1), "file", nil))
	})
	info, err := os.Stat(s.records("r").markFile(m))
	must(t, err)
	if info.ModTime().Before(later.Add(markTimeOffset - time.Minute)) {
		t.Errorf("got the time %v, want it set again", info.ModTime())
	}
}

// end32 is the last date that a 32-bit program can give a file.
var end32 = time.Date(2038, 1, 19, 3, 14, 7, 0, time.UTC)

func TestMarkIsDatedAsFarAheadAsTheProgramCan(t *testing.T) {
	t.Parallel()
	for _, now := range []time.Time{
		end32.Add(-markTimeOffset - time.Hour),
		end32.Add(-markTimeOffset + time.Hour),
		end32.Add(-time.Hour),
		end32.Add(time.Hour),
		end32.Add(100 * day),
	} {
		s := open(t, t.TempDir())
		start := time.Now()
		synctest.Test(t, func(t *testing.T) {
			<-time.After(time.Until(now))
			must(t, s.Claim(t.Context(), fence(1)))
			must(t, s.WriteFile(t.Context(), fence(1), "file", nil))
		})
		m, err := s.records("r").read()
		must(t, err)
		got := modTime(t, s.records("r").markFile(m))

		want := now.Add(markTimeOffset)
		if strconv.IntSize == 32 && now.After(end32) {
			// The kernel dates the mark by its own clock, which synctest does not move.
			if got.Before(start.Add(-time.Minute)) || got.After(time.Now().Add(time.Minute)) {
				t.Errorf("at %v: got the date %v, want the kernel's current time", now, got)
			}
			continue
		}
		if strconv.IntSize == 32 && want.After(end32) {
			want = end32
		}
		if want = storedDate(t, want); !got.Equal(want) {
			t.Errorf("at %v: got the date %v, want %v", now, got, want)
		}
	}
}

// The next two tests put a limit near the present, so that a 64-bit program reaches it too.
func TestMarkNearTheLimitIsDatedOnce(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "mark")
	must(t, os.WriteFile(path, nil, 0o600))
	limit := time.Now().Add(10 * day).Truncate(time.Second)
	protectUpTo(path, limit.Unix())
	if got := modTime(t, path); !got.Equal(limit) {
		t.Errorf("got the date %v, want the limit %v", got, limit)
	}

	almost := limit.Add(-time.Minute) // differs from the limit, so that a second dating shows
	must(t, os.Chtimes(path, almost, almost))
	protectUpTo(path, limit.Unix())
	if got := modTime(t, path); !got.Equal(almost) {
		t.Errorf("got the date %v, want it left at %v", got, almost)
	}
}

func TestMarkPastTheLimitGetsTheCurrentTime(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "mark")
	must(t, os.WriteFile(path, []byte{0}, 0o600))
	created := modTime(t, path)
	limit := created.Add(-100 * day).Truncate(time.Second)
	must(t, os.Chtimes(path, limit, limit))
	protectUpTo(path, limit.Unix())
	if got := modTime(t, path); got.Before(created) || got.After(time.Now()) {
		t.Errorf("got the date %v, want the current time", got)
	}
}

func modTime(t *testing.T, path string) time.Time {
	t.Helper()
	info, err := os.Stat(path)
	must(t, err)
	return info.ModTime().UTC()
}

// storedDate returns what the file system makes of date. XFS without bigtime stores no date after
// end32, even for a 64-bit program.
func storedDate(t *testing.T, date time.Time) time.Time {
	t.Helper()
	dir := t.TempDir()
	must(t, os.Chtimes(dir, date, date))
	return modTime(t, dir)
}

func TestCleanUpJobDuringACall(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	for _, at := range []string{"read", "prepared", "marked", "checked", "started", "staged"} {
		s := open(t, t.TempDir())
		must(t, os.Mkdir(s.root+"/empty", 0o777))
		pending := true
		s.step = func(step string) {
			if step == at && pending {
				pending = false
				cleanUp(t, s.root)
			}
		}
		must(t, s.Claim(ctx, fence(1)))
		must(t, s.WriteStream(ctx, fence(1), "empty/file", func(w io.Writer) error {
			s.step("started")
			_, err := io.WriteString(w, "new")
			return err
		}))
		wantFile(t, s, "empty/file", "new")
		pending = true
		must(t, s.Remove(ctx, fence(1), "empty/file"))
		_, err := os.Stat(s.root + "/empty/file")
		wantErr(t, err, fs.ErrNotExist)
	}
}

func TestStaleHolderCannotReplaceItsStaging(t *testing.T) {
	t.Parallel()
	s, ctx := seeded(t, t.TempDir()), t.Context()
	cleanUp(t, s.root)
	resume := pauseAt(t, s, "prepared", func(s *Store) error { return s.WriteFile(ctx, fence(1), "file", nil) })
	must(t, s.Claim(ctx, fence(2)))
	wantErr(t, resume(), fencedstore.ErrStale)
	wantFile(t, s, "file", "old")
}

package filestore

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestMain(m *testing.M) {
	crasherRole.RunIfChild()
	m.Run()
}

// pauseAt runs call on a second Store for the same directory, and pauses it at the named step.
// resume lets the call finish, and returns its error.
func pauseAt(t *testing.T, s *Store, step string, call func(*Store) error) (resume func() error) {
	t.Helper()
	reached, resumed, done := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	pause := sync.OnceFunc(func() { close(reached); <-resumed })
	other := open(t, s.root)
	other.step = func(name string) {
		if name == step {
			pause()
		}
	}
	go func() { done <- call(other) }()
	select {
	case <-reached:
	case err := <-done:
		t.Fatalf("returned before %s: %v", step, err)
	}
	return func() error { close(resumed); return <-done }
}

func TestPausedChangeIsRefusedAfterANewerClaim(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	claim := func(id int64) func(*Store) error { return func(s *Store) error { return s.Claim(ctx, fence(id)) } }
	for _, change := range []func(*Store) error{
		func(s *Store) error { return s.WriteFile(ctx, fence(2), "file", []byte("stale")) },
		func(s *Store) error { return s.Remove(ctx, fence(2), "file") },
	} {
		for _, step := range []string{"checked", "staged"} {
			for _, successor := range []int64{3, 4} { // the paused claim's own ID, or a newer one
				s := seeded(t, t.TempDir())
				must(t, s.Claim(ctx, fence(2)))
				resumeChange := pauseAt(t, s, step, change)
				resumeClaim := pauseAt(t, s, "marked", claim(3))
				must(t, s.Claim(ctx, fence(successor)))
				wantErr(t, resumeChange(), fencedstore.ErrStale)
				wantErr(t, resumeClaim(), map[int64]error{4: fencedstore.ErrStale}[successor])
				wantFile(t, s, "file", "old")
				must(t, s.WriteFile(ctx, fence(successor), "file", nil))
			}
		}
	}
}

func TestLateCopyOfAClaimDoesNotReviveItsStaging(t *testing.T) {
	t.Parallel()
	s, ctx := seeded(t, t.TempDir()), t.Context()
	var resumeWrite func() error
	late := open(t, s.root)
	late.step = func(step string) {
		switch step {
		case "read":
			must(t, s.Claim(ctx, fence(2)))
			resumeWrite = pauseAt(t, s, "checked", func(s *Store) error { return s.WriteFile(ctx, fence(2), "file", nil) })
			must(t, s.Claim(ctx, fence(3)))
		case "prepared":
			wantErr(t, resumeWrite(), fencedstore.ErrStale)
		}
	}
	wantErr(t, late.Claim(ctx, fence(2)), fencedstore.ErrStale)
	wantFile(t, s, "file", "old")
}

// The old holder is in the middle of a rename when a new holder claims. The rename must fail.
func TestClaimStopsARenameThatHasResolvedItsPath(t *testing.T) {
	t.Parallel()
	s := seeded(t, t.TempDir())
	m, err := s.records("r").read()
	must(t, err)
	// The open handle simulates a rename whose path the kernel has already resolved.
	staging, err := openDir(nil, s.records("r").staging(m))
	must(t, err)
	defer closeQuietly(staging)
	must(t, os.WriteFile(staging.Name()+"/temp", nil, 0o600))
	must(t, s.Claim(t.Context(), fence(2)))
	wantErr(t, renameAt(staging, "temp", s.root+"/file"), fs.ErrNotExist)
	wantErr(t, renameAt(staging, s.root+"/file", "temp"), fs.ErrNotExist)
}

func TestInterruptedClaimIsUnknownAndCanBeRepeated(t *testing.T) {
	t.Parallel()
	s := seeded(t, t.TempDir())
	ctx, cancel := context.WithCancel(t.Context())
	resume := pauseAt(t, s, "marked", func(s *Store) error { return s.Claim(ctx, fence(2)) })
	cancel()
	wantErr(t, resume(), fencedstore.ErrUnknownOutcome)
	must(t, s.Claim(t.Context(), fence(2)))
}

func TestStaleStreamCreatesNoDirectory(t *testing.T) {
	t.Parallel()
	s, ctx := seeded(t, t.TempDir()), t.Context()
	wantErr(t, s.WriteStream(ctx, fence(1), "dir/file", func(io.Writer) error { return s.Claim(ctx, fence(2)) }), fencedstore.ErrStale)
	_, err := os.Stat(s.root + "/dir")
	wantErr(t, err, fs.ErrNotExist)
}

type crash struct{ Dir, Step string }

// crasherRole is a child process that claims and writes, and exits with code 9 at the given step.
var crasherRole = testenv.Role[crash]{Name: "crasher", Run: func(t *testing.T, c crash, _ *testenv.Parent) {
	t.Helper()
	s, ctx := open(t, c.Dir), t.Context()
	s.step = func(step string) {
		if step == c.Step {
			os.Exit(9)
		}
	}
	t.Fatal("survived:", errors.Join(s.Claim(ctx, fence(2)), s.WriteStream(ctx, fence(2), "file", func(w io.Writer) error {
		_, _ = io.WriteString(w, "ne")
		s.step("halfway")
		_, err := io.WriteString(w, "w")
		return err
	})))
}}

func TestKilledHolderLeavesTheOldFileOrTheNew(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	for step, want := range map[string]string{
		"read": "old", "prepared": "old", "marked": "old", "revoked": "old",
		"checked": "old", "halfway": "old", "staged": "old", "renamed": "new",
	} {
		s := seeded(t, t.TempDir())
		child := crasherRole.Start(t, crash{s.root, step})
		exitErr := child.Wait(t, time.Minute)
		if child.ExitCode() != 9 {
			t.Fatalf("%s: got %v, want exit code 9", step, exitErr)
		}
		wantFile(t, s, "file", want)
		must(t, s.Claim(ctx, fence(3)))
		if names, err := listDir(string(s.records("r"))); err != nil || len(names) != 2 {
			t.Errorf("%s: got %q, %v, want the mark and one staging directory", step, names, err)
		}
	}
}

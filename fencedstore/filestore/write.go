package filestore

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
)

// WriteFile is [Store.WriteStream] for data in memory.
func (s *Store) WriteFile(ctx context.Context, f fencedstore.Fence, name string, data []byte) error {
	return s.WriteStream(ctx, f, name, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}

// WriteStream atomically replaces or creates the file with what fn writes, if f is the newest
// claim. It creates missing directories, and returns once the file is on disk. w is unbuffered,
// is not safe for concurrent use, and fails after ctx has ended.
//
// After [fencedstore.ErrUnknownOutcome] the new file is in place but may not survive a power
// loss. After any other error the old file is intact. A full disk matches syscall.ENOSPC.
func (s *Store) WriteStream(ctx context.Context, f fencedstore.Fence, name string, fn func(w io.Writer) error) error {
	if fn == nil {
		return invalid("fn", "is nil")
	}
	return s.change(ctx, f, "write", name, func(t *target, temp *os.File) error {
		if t.info != nil {
			if err := temp.Chmod(t.info.Mode().Perm()); err != nil {
				return err
			}
		}
		w := &writer{ctx: ctx, file: temp}
		if err := fn(w); err != nil || w.err != nil {
			return cmp.Or(err, w.err)
		}
		// Closed before the rename: a claim cannot revoke a descriptor.
		if err := errors.Join(temp.Sync(), temp.Close(), guard.ContextErr(ctx)); err != nil {
			return err
		}
		if err := s.createParents(f, t); err != nil {
			return fencedstore.ReportWrite(ctx, err)
		}
		s.step("staged")
		return renameAt(t.dir, temp.Name(), t.base)
	})
}

// createParents cannot be fenced, so it comes last and after another check.
func (s *Store) createParents(f fencedstore.Fence, t *target) (err error) {
	if t.dir != nil {
		return nil
	}
	if _, err = s.records(f.Resource).check(f); err == nil {
		t.dir, err = s.walk(t.dirs, s.openOrCreateDir)
	}
	return err
}

// Remove deletes the file if f is the newest claim. A missing file is no error. Directories
// are never removed. The errors are those of [Store.WriteStream].
func (s *Store) Remove(ctx context.Context, f fencedstore.Fence, name string) error {
	return s.change(ctx, f, "remove", name, func(t *target, temp *os.File) error {
		if t.info == nil {
			return nil
		}
		s.step("staged")
		err := renameAt(t.dir, t.base, temp.Name()) // onto a file, so a directory cannot move
		if errors.Is(err, fs.ErrNotExist) {
			return fencedstore.ReportWrite(ctx, s.records(f.Resource).checkStaging(f))
		}
		return err
	})
}

// change checks f, gives rename a new file in f's staging directory, and syncs the result.
func (s *Store) change(ctx context.Context, f fencedstore.Fence, op, name string, rename func(*target, *os.File) error) (err error) {
	defer annotate(&err, op, name)
	if err := guard.Ready(ctx, f); err != nil {
		return err
	}
	t, err := s.resolve(name)
	if err != nil {
		return err
	}
	defer t.close()
	r := s.records(f.Resource)
	m, err := r.check(f)
	if err != nil {
		return fencedstore.ReportWrite(ctx, err)
	}
	s.step("checked")
	perm := s.fileMode
	if t.info != nil {
		perm = t.info.Mode().Perm()
	}
	temp, err := createFile(r.staging(m)+"/"+rand.Text(), perm)
	if err == nil {
		defer func() { _, _ = temp.Close(), os.Remove(temp.Name()) }()
		err = rename(t, temp)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return cmp.Or(fencedstore.ReportWrite(ctx, r.checkStaging(f)), err)
	}
	if err != nil || t.dir == nil {
		return err
	}
	s.step("renamed")
	if err := t.dir.Sync(); err != nil {
		return fencedstore.ReportWrite(ctx, &fencedstore.UnknownOutcomeError{Op: op, Fence: f, Err: err})
	}
	return nil
}

// checkStaging explains an ENOENT. It returns nil if f's staging directory is not the cause.
func (r records) checkStaging(f fencedstore.Fence) error {
	m, err := r.check(f)
	if err != nil {
		return err
	}
	if _, err := os.Lstat(r.staging(m)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if _, err := r.check(f); err != nil { // a claim came in between
		return err
	}
	return &CorruptError{Path: string(r), Reason: "the staging directory is missing: claim a newer fence"}
}

func annotate(err *error, op, name string) {
	if *err != nil {
		*err = fmt.Errorf("filestore: %s %.256q: %w", op, name, *err)
	}
}

// writer keeps its first error, so that a caller who ignores it cannot publish a partial file.
type writer struct {
	ctx  context.Context
	file *os.File
	err  error
}

// Write implements io.Writer.
func (w *writer) Write(p []byte) (n int, _ error) {
	if w.err == nil {
		w.err = guard.ContextErr(w.ctx)
	}
	if w.err == nil {
		n, w.err = w.file.Write(p)
	}
	return n, w.err
}

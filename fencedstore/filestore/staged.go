package filestore

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
)

// stagedFile is an unfinished file in a staging directory. Only its owner can read it.
type stagedFile struct {
	file        *os.File
	path        string
	staging     access
	finalAccess access // ownership and permissions of the published file
	gid         int    // the file's group at creation
	keepPrivate bool   // apply finalAccess only after the rename; see seal

	published bool
}

// stage creates the file that will replace t.
func (s *Store) stage(t *target, staging string) (_ *stagedFile, err error) {
	f := &stagedFile{path: staging + "/" + writePrefix + rand.Text()}
	if f.staging, err = accessAt(staging); err != nil {
		return nil, err
	}
	if t.file != nil {
		if f.finalAccess, err = t.access(); err != nil {
			return nil, err
		}
	}
	// Creating the file directly in the staging directory is faster, but the file then inherits
	// nothing from its target directory. That is fine if we replace a file of our own group,
	// because we can copy its group and ACL.
	if t.file != nil && f.finalAccess.gid == os.Getegid() {
		err = f.createInStaging()
	} else {
		err = s.createInheriting(f, t)
	}
	if err != nil {
		f.discard()
		return nil, err
	}
	return f, nil
}

func (f *stagedFile) createInStaging() (err error) {
	if f.file, err = createFile(nil, f.path, 0o600); err == nil {
		_, err = f.prepare()
	}
	return err
}

// createInheriting creates f with the permissions and group that any new file at t would get. We
// may not be allowed to set that group ourselves, so we let the kernel do it: f is created in t's
// deepest existing directory, and then moved to the staging directory.
func (s *Store) createInheriting(f *stagedFile, t *target) error {
	dir, err := s.walk(t.dirs, openDir)
	if err != nil {
		return err
	}
	defer closeQuietly(dir)
	perm := s.fileMode
	if t.file != nil {
		perm = 0o600
	}
	inherited, err := f.createUnnamed(dir, perm)
	if err != nil {
		f.discard()
		// A newer claim may have deleted our staging directory. Stop in that case, because the
		// fallback would let a stale holder create a visible file.
		if _, err := os.Lstat(filepath.Dir(f.path)); err != nil {
			return err
		}
		inherited, err = f.createNamed(dir, perm)
	}
	if t.file == nil {
		f.finalAccess = inherited
	}
	return err
}

func (f *stagedFile) createUnnamed(dir *os.File, perm fs.FileMode) (inherited access, err error) {
	if f.file, err = createUnnamed(dir, perm); err != nil {
		return access{}, err
	}
	if inherited, err = f.prepare(); err != nil {
		return access{}, err
	}
	return inherited, linkUnnamed(f.file, f.path)
}

// createNamed creates the file in dir, to inherit dir's group and default ACL, and moves it to the
// staging directory. The file is briefly visible in dir, so this is only a fallback for systems
// without O_TMPFILE or /proc.
func (f *stagedFile) createNamed(dir *os.File, perm fs.FileMode) (inherited access, err error) {
	name := recordsName + "." + rand.Text()
	if f.file, err = createFile(dir, name, perm); err != nil {
		return access{}, err
	}
	if inherited, err = f.prepare(); err == nil {
		err = renameAt(dir, name, f.path)
	}
	if err != nil {
		_ = os.Remove(f.file.Name())
	}
	return inherited, err
}

// prepare makes the new file readable by its owner only, and returns its original ownership and
// permissions. It also extends the file to one byte, so that external clean-up jobs do not delete
// it as empty.
func (f *stagedFile) prepare() (access, error) {
	inherited, err := readAccess(f.file)
	if err != nil {
		return access{}, err
	}
	f.gid = inherited.gid
	return inherited, errors.Join(inherited.writableLike(f.staging).applyFrom(inherited, f.file), f.file.Truncate(1))
}

// fill lets fn write the file, and disables the writer when fn returns. Writes to an open file are
// not fenced, so a holder that kept the writer could change the published file even after losing
// its lock.
func (f *stagedFile) fill(ctx context.Context, fn func(io.Writer) error) error {
	w := &writer{ctx: ctx, file: f.file}
	defer func() { _, _ = w.close() }()
	if err := fn(w); err != nil {
		return err
	}
	written, err := w.close()
	if err == nil && written == 0 {
		err = f.file.Truncate(0)
	}
	return cmp.Or(err, storekit.ContextErr(ctx))
}

// seal gives the file its final permissions and syncs it. path has the permissions of each
// directory between the root and t.
func (f *stagedFile) seal(t *target, path []access) (err error) {
	if t.file != nil {
		if f.finalAccess, err = t.access(); err != nil {
			return err
		}
	}
	// Some files rely on their directory to keep readers out, such as a 0644 file in a 0700
	// directory. If the staging directory would let those readers in, keep the file owner-only
	// until it is in place.
	f.keepPrivate = slices.ContainsFunc(path, func(dir access) bool {
		return !dir.admits(f.staging, maySearch) && !dir.admits(f.finalAccess, mayRead)
	})
	if f.gid != f.staging.gid && f.finalAccess.gid != f.staging.gid {
		// The file may still have the staging directory's group, which prepare sets. Restore the
		// original group as a fallback, in case preserve below is not permitted to set the final
		// group.
		_ = f.file.Chown(-1, f.gid)
	}
	// A private file gets its ACL now too, with an empty mask, so that a refusal comes before the
	// rename.
	limit := fs.ModePerm
	if f.keepPrivate {
		limit = 0o700
	}
	kept, err := f.finalAccess.preserve(f.file, limit)
	if err != nil {
		return err
	}
	f.finalAccess = kept
	return f.file.Sync()
}

// applyDeferredAccess sets the final permissions after the rename, if setting them earlier would
// have exposed the file in a shared staging directory.
func (f *stagedFile) applyDeferredAccess() error {
	if !f.keepPrivate {
		return nil
	}
	return errors.Join(f.finalAccess.apply(f.file), f.file.Sync())
}

// discard closes the file, and deletes it unless it was published.
func (f *stagedFile) discard() {
	_ = f.file.Close()
	if !f.published {
		_ = os.Remove(f.path)
	}
}

// writer keeps its first error, so that a caller who ignores it cannot publish a partial file.
type writer struct {
	ctx  context.Context
	file *os.File

	mu      sync.Mutex // makes close wait for a Write in progress, which could otherwise modify the published file
	written int64
	err     error
}

// Write fails once the context has ended or an earlier write has failed.
func (w *writer) Write(p []byte) (n int, _ error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err != nil {
		return 0, w.err
	}
	if w.err = storekit.ContextErr(w.ctx); w.err == nil {
		n, w.err = w.file.Write(p)
		w.written += int64(n)
	}
	if w.err != nil {
		_ = w.file.Truncate(0) // free the space now, in case the caller hangs
	}
	return n, w.err
}

// close makes all later writes fail. It returns the number of bytes written, and the first write
// error.
func (w *writer) close() (written int64, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	err = w.err
	w.err = fs.ErrClosed
	return w.written, err
}

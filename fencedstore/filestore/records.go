package filestore

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"time"
)

// Besides one directory per resource, .fenced contains these entries.
const (
	floorName   = "floor"  // records the highest fence ID that Forget has deleted
	draftPrefix = "new."   // a directory that is still being built
	trashPrefix = "trash." // a directory that is being deleted
)

// markTimeOffset is how far in the future a mark file is dated, so that clean-up jobs skip it.
const markTimeOffset = 5 * 365 * 24 * time.Hour

// records is the path of one resource's directory in .fenced. It contains the holders' staging
// directories and the resource's mark.
type records string

func (s *Store) recordsDir() string { return s.root + "/" + recordsName }

func (s *Store) records(resource string) records {
	sum := sha256.Sum256([]byte(resource))
	return records(s.recordsDir() + "/" + hex.EncodeToString(sum[:]))
}

// floor returns the store-wide directory that records the highest fence ID deleted by Forget.
func (r records) floor() records { return records(r.parent() + "/" + floorName) }

func (r records) parent() string { return filepath.Dir(string(r)) }

func (r records) markDir() string { return string(r) + "/mark" }

func (r records) markFile(m mark) string { return r.markDir() + "/" + m.name() }

func (r records) staging(m mark) string {
	return string(r) + "/" + strconv.FormatInt(m.id, 10) + "." + m.nonce
}

// trash returns the directory into which Forget moves r to delete it. A concurrent claim can
// compute the same path from the mark, and delete the trash directory to make Forget's move fail.
func (r records) trash(m mark) string { return r.parent() + "/" + trashPrefix + m.nonce }

// createRecords tries to create the directory r with a mark of ID 0, unless r exists. Even after a
// nil error, the caller must retry if r is missing.
func (s *Store) createRecords(r records) error {
	if err := s.createRecordsDir(); err != nil {
		return err
	}
	draft := records(r.parent() + "/" + draftPrefix + rand.Text())
	defer func() { _ = os.RemoveAll(string(draft)) }()
	err := s.createDraft(draft)
	if err == nil {
		// If several callers race, only one wins: rename cannot replace a non-empty directory.
		err = os.Rename(string(draft), string(r))
	}
	// A clean-up job has deleted the draft. The caller will retry.
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return syncDirs(r.parent(), s.root)
}

// createRecordsDir creates .fenced if it is missing. It sets the permissions under a temporary
// name, and then renames the directory into place. Otherwise another process could create
// subdirectories too early, and they would inherit the wrong permissions.
func (s *Store) createRecordsDir() error {
	if _, err := os.Lstat(s.recordsDir()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	draft := s.recordsDir() + "." + rand.Text()
	defer func() { _ = os.Remove(draft) }()
	err := s.mkdirShared(draft, nil)
	if err == nil {
		err = os.Rename(draft, s.recordsDir())
	}
	if errors.Is(err, fs.ErrExist) || errors.Is(err, fs.ErrNotExist) {
		_, err = os.Stat(s.root)
	}
	return err
}

func (s *Store) createDraft(draft records) error {
	for _, dir := range []string{string(draft), draft.markDir()} {
		if err := s.mkdirShared(dir, nil); err != nil {
			return err
		}
	}
	// Create the mark file under a temporary name, and rename it once it is no longer empty.
	// Otherwise a job such as "find -empty -delete" could see the empty file, and delete it a
	// moment later, when it is in use.
	empty := draft.markDir() + "/empty"
	if err := createMarkFile(empty); err != nil {
		return err
	}
	if err := os.Rename(empty, draft.markFile(mark{nonce: rand.Text()})); err != nil {
		return err
	}
	return syncDirs(draft.markDir(), string(draft))
}

func createMarkFile(path string) error {
	dir, err := accessAt(filepath.Dir(path))
	if err != nil {
		return err
	}
	f, err := createFile(nil, path, 0o600)
	if err != nil {
		return err
	}
	defer closeQuietly(f)
	dir.mode &= 0o666
	if err := dir.apply(f); err != nil {
		return err
	}
	protectFromCleanup(path)
	return f.Sync()
}

// protectFromCleanup protects a mark file from external jobs that delete empty or old files. It
// extends the file to one byte, and dates it in the future. Errors are ignored, because the mark is
// valid without this protection.
func protectFromCleanup(markFile string) { protectUpTo(markFile, math.MaxInt) }

// protectUpTo is protectFromCleanup with a limit on the date, in Unix seconds. A 32-bit program
// passes file times to the kernel in an int, so a date after January 2038 would wrap to 1901.
func protectUpTo(markFile string, limit int64) {
	info, err := os.Lstat(markFile)
	if err != nil || !info.Mode().IsRegular() {
		return
	}
	now := time.Now()
	date := now.Add(markTimeOffset)
	if date.Unix() >= limit {
		date = time.Unix(limit, 0)
	}
	halfway := now.Add(date.Sub(now) / 2)
	node := inodeOf(info)
	isOld := info.ModTime().Before(halfway) || node.accessed.Before(now) || now.Sub(node.changed) > time.Hour
	if info.Size() == 0 {
		if f, err := openWrite(markFile); err == nil {
			_ = f.Truncate(1)
			_ = f.Close()
			isOld = true
		}
	}
	if !isOld {
		return
	}
	// Only the file's owner may set a future time, and no future time is left once the limit has
	// passed. In both cases, fall back to the current time, which the kernel fills in itself.
	isDatedAhead := date.After(now) && setTimes(markFile, date) == nil
	if !isDatedAhead && info.ModTime().Before(now) {
		_ = setTimes(markFile, time.Time{})
	}
}

// mkdirShared creates a directory that all writers of its parent can write to, regardless of the
// umask. adjust, if not nil, modifies these permissions.
func (s *Store) mkdirShared(path string, adjust func(access) access) error {
	parent, err := openDir(nil, filepath.Dir(path))
	if err != nil {
		return &fs.PathError{Op: "open", Path: filepath.Dir(path), Err: err}
	}
	defer closeQuietly(parent)
	name := filepath.Base(path)
	if err = mkdirAt(parent, name, s.dirMode); err == nil {
		err = share(parent, name, adjust)
	}
	if err != nil {
		return &fs.PathError{Op: "mkdir", Path: path, Err: err}
	}
	return nil
}

func share(parent *os.File, name string, adjust func(access) access) error {
	dir, err := openDir(parent, name)
	if err != nil {
		return err
	}
	defer closeQuietly(dir)
	if names, _ := dir.Readdirnames(1); len(names) > 0 {
		return errors.New("another directory has taken its place")
	}
	above, parentErr := readAccess(parent)
	a, err := readAccess(dir)
	if err := errors.Join(parentErr, err); err != nil {
		return err
	}
	a = a.sharedLike(above)
	if adjust != nil {
		a = adjust(a)
	}
	return a.apply(dir)
}

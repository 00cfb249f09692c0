package filestore

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"strings"
	"syscall"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
)

// Names in a staging directory. Those of 0.2.0 have no prefix.
const (
	writePrefix  = "write."
	removePrefix = "remove."
)

// findStaging returns f's staging directory if f is the newest claim. It is empty between
// changes, so a clean-up job may have deleted it. Creating it again could undo a claim's
// revocation; instead f takes a new one through the mark, which fails if f was overtaken.
func (s *Store) findStaging(ctx context.Context, f fencedstore.Fence) (string, error) {
	r := s.records(f.Resource)
	m, lower, err := r.readAll()
	if err == nil && !m.matches(f) {
		m, err = r.check(f)
	}
	if err == nil && len(lower) > 0 { // a restore has brought back their staging directories
		err = r.removeLower(ctx, m)
	}
	if err != nil {
		return "", err
	}
	protectFromCleanup(r.markFile(m))
	if _, err := os.Lstat(r.staging(m)); !errors.Is(err, fs.ErrNotExist) {
		return r.staging(m), err
	}
	if err := s.startTenure(ctx, r, m, f); errors.Is(err, errUncertain) {
		return "", syscall.EIO // no file was changed
	} else if err != nil {
		return "", err
	}
	m, err = r.check(f)
	return r.staging(m), err
}

// revokeUpTo removes the staging directories of id and all lower IDs, since an earlier claim may
// have died before it got here.
func (r records) revokeUpTo(ctx context.Context, id int64) error {
	names, err := listDir(string(r))
	if err != nil {
		return err
	}
	for _, name := range names {
		digits, _, _ := strings.Cut(name, ".")
		if older, err := fencedstore.ParseID(digits); err == nil && older <= id {
			if err := revoke(ctx, string(r)+"/"+name); err != nil {
				return err
			}
		}
	}
	return nil
}

// revoke removes a staging directory, and frees the space of its files.
func revoke(ctx context.Context, staging string) error {
	names, _ := listDir(staging) // removeDir meets the same error
	for _, name := range names {
		freeSpace(staging, name)
	}
	return removeDir(ctx, staging)
}

// freeSpace deletes and truncates an unfinished file: deleting frees nothing while a hung holder
// has it open. Deleting comes first, so that the file can no longer be published. A file that
// Remove has moved here may still have readers, and is left whole.
func freeSpace(staging, name string) {
	path := staging + "/" + name
	info, err := os.Lstat(path)
	if err != nil || !info.Mode().IsRegular() || strings.HasPrefix(name, removePrefix) {
		return
	}
	// Files of 0.2.0 differ in their last change: a write sets both times, a rename only one.
	if !strings.HasPrefix(name, writePrefix) && !inodeOf(info).changed.Equal(info.ModTime()) {
		return
	}
	f, err := openWrite(path)
	if err != nil {
		return
	}
	defer closeQuietly(f)
	if os.Remove(path) != nil {
		return
	}
	if now, err := f.Stat(); err == nil && os.SameFile(info, now) && inodeOf(now).links == 0 {
		_ = f.Truncate(0) // the successor is safe without it
	}
}

// removeDir stops all renames into dir and out of it. Renaming dir would not stop those that have
// already resolved their path. Only calls that passed their check can add entries, so the loop ends.
func removeDir(ctx context.Context, dir string) error {
	for ctx.Err() == nil {
		if err := os.RemoveAll(dir); !errors.Is(err, syscall.ENOTEMPTY) {
			return err
		}
	}
	return storekit.ContextErr(ctx)
}

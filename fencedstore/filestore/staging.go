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

// These name prefixes tell whether a write or a Remove put a file in a staging directory. Programs
// built with fenced 0.2.0 add no prefix, so freeSpace must handle unprefixed names too.
const (
	writePrefix  = "write."
	removePrefix = "remove."
)

// findStaging returns f's staging directory if f is the newest claim.
//
// A clean-up job may have deleted the directory while it was empty. But we cannot simply recreate
// it, because a newer claim may have deleted it to stop f's writes. Instead we claim f again with a
// new directory, which fails if f is stale.
func (s *Store) findStaging(ctx context.Context, f fencedstore.Fence) (string, error) {
	r := s.records(f.Resource)
	m, lower, err := r.readAll()
	if err == nil && !m.matches(f) {
		m, err = r.check(f)
	}
	if err == nil && len(lower) > 0 { // a restored backup has brought back old marks and staging directories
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
		// The user's file has not been touched, so report a plain failure rather than an unknown
		// outcome.
		return "", syscall.EIO
	} else if err != nil {
		return "", err
	}
	m, err = r.check(f)
	return r.staging(m), err
}

// revokeUpTo removes the staging directories of id and all lower IDs. There can be several, if an
// earlier claim crashed before this step.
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
	names, _ := listDir(staging) // on an error, removeDir fails too, and reports it
	for _, name := range names {
		freeSpace(staging, name)
	}
	return removeDir(ctx, staging)
}

// freeSpace deletes and truncates an unfinished file. Deleting alone would free no disk space while
// a hung holder has the file open. The file is deleted first, so that the holder cannot publish it
// truncated.
func freeSpace(staging, name string) {
	path := staging + "/" + name
	info, err := os.Lstat(path)
	// Do not truncate a file that the user deleted with Remove: it may still have readers.
	if err != nil || !info.Mode().IsRegular() || strings.HasPrefix(name, removePrefix) {
		return
	}
	// Programs built with fenced 0.2.0 use no prefixes, so an unprefixed file may also be a removed
	// file that still has readers. Skip it if its ctime and mtime differ: a write sets both, but
	// Remove's rename sets only ctime.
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
		_ = f.Truncate(0) // best effort; this only frees space
	}
}

// removeDir deletes dir and its contents, so that all renames into or out of dir fail. Moving dir
// away would not be enough to stop a rename that is already in progress.
//
// Writes in flight can still add files to dir, so removeDir retries. New writes fail their fence
// check, so the retries come to an end.
func removeDir(ctx context.Context, dir string) error {
	for ctx.Err() == nil {
		if err := os.RemoveAll(dir); !errors.Is(err, syscall.ENOTEMPTY) {
			return err
		}
	}
	return storekit.ContextErr(ctx)
}

package filestore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
)

// checkRoot fails unless the path that was given to Open still leads to the root directory.
// Otherwise the store would use files and marks that other users of that path do not see.
func (s *Store) checkRoot() error {
	current, err := os.Stat(s.dir)
	if err != nil {
		return err
	}
	root, err := os.Lstat(s.root)
	isGone := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
	if err != nil && !isGone {
		return err
	}
	if isGone || !os.SameFile(current, root) {
		return invalid("dir", fmt.Sprintf("%q no longer leads to the directory that was opened, %q: open the store again", s.dir, s.root))
	}
	return nil
}

// isReplaced reports whether path, at which f was opened, now names another file. That happens if a
// copy takes the place of the root directory.
func isReplaced(f *os.File, path string) bool {
	opened, openedErr := f.Stat()
	current, currentErr := os.Lstat(path)
	return openedErr == nil && currentErr == nil && !os.SameFile(opened, current)
}

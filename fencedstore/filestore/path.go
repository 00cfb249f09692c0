package filestore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"
	"syscall"
)

// The limits of Linux, in bytes.
const (
	maxElement = 255
	maxPath    = 4095
)

// splitName checks a name, and returns its directories and its last element.
func splitName(name string) (dirs []string, base string, err error) {
	clean := path.Clean(name)
	switch {
	case len(name) > maxPath:
		return nil, "", invalid("name", fmt.Sprintf("is longer than %d bytes", maxPath))
	case path.IsAbs(clean), clean == "..", strings.HasPrefix(clean, "../"):
		return nil, "", invalid("name", "must be a relative path inside the root")
	case name == "", strings.HasSuffix(name, "/"):
		return nil, "", invalid("name", "does not end in a file name")
	case !fs.ValidPath(clean), strings.Contains(clean, "\x00"):
		return nil, "", invalid("name", "must be UTF-8 without NUL")
	}
	elems := strings.Split(clean, "/")
	for _, elem := range elems {
		if isReserved(elem) {
			return nil, "", invalid("name", "must not have the element "+recordsName)
		}
		if len(elem) > maxElement {
			return nil, "", invalid("name", fmt.Sprintf("has an element longer than %d bytes", maxElement))
		}
	}
	return elems[:len(elems)-1], elems[len(elems)-1], nil
}

// isReserved ignores case, as some directories do.
func isReserved(elem string) bool { return strings.EqualFold(elem, recordsName) }

// walk opens the directory that dirs name, one element at a time.
func (s *Store) walk(dirs []string, open func(*os.File, string) (*os.File, error)) (*os.File, error) {
	dir, err := openDir(nil, s.root)
	if err != nil {
		return nil, err
	}
	for _, elem := range dirs {
		next, err := open(dir, elem)
		release(dir)
		if errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.ELOOP) {
			return nil, invalid("name", fmt.Sprintf("passes through %q, which is a symbolic link or a file", elem))
		}
		if err != nil {
			return nil, err
		}
		dir = next
	}
	return dir, nil
}

func (s *Store) openOrCreateDir(parent *os.File, name string) (*os.File, error) {
	if dir, err := openDir(parent, name); !errors.Is(err, fs.ErrNotExist) {
		return dir, err
	}
	if err := mkdirAt(parent, name, s.dirMode); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	if err := parent.Sync(); err != nil {
		return nil, err
	}
	return openDir(parent, name)
}

// target is the place of a file.
type target struct {
	dirs []string
	base string
	dir  *os.File    // nil if it does not exist
	info fs.FileInfo // nil if the file does not exist
}

func (t *target) close() { release(t.dir) }

// resolve finds a regular file, or a place for one. The caller closes the result.
func (s *Store) resolve(name string) (*target, error) {
	dirs, base, err := splitName(name)
	if err != nil {
		return nil, err
	}
	t := &target{dirs: dirs, base: base}
	if t.dir, err = s.walk(dirs, openDir); err == nil {
		t.info, err = lstatAt(t.dir, base)
	}
	if err == nil && !t.info.Mode().IsRegular() {
		err = invalid("name", "is a directory, a symbolic link or a special file")
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.close()
		return nil, err
	}
	return t, nil
}

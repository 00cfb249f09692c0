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

// The longest file name and the longest path that Linux accepts, in bytes.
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

// isReserved reports whether elem is .fenced. It ignores case, because directories can be
// case-insensitive.
func isReserved(elem string) bool { return strings.EqualFold(elem, recordsName) }

type dirOpener func(parent *os.File, name string) (*os.File, error)

// walk opens the directory root/dirs[0]/dirs[1]/..., one element at a time.
func (s *Store) walk(dirs []string, open dirOpener) (*os.File, error) {
	dir, err := openDir(nil, s.root)
	if err != nil {
		return nil, err
	}
	for _, elem := range dirs {
		next, err := open(dir, elem)
		closeQuietly(dir)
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

// openOwnDir opens a subdirectory. It fails if the subdirectory is the root of another store,
// because a write there would bypass that store's marks.
func openOwnDir(parent *os.File, name string) (*os.File, error) {
	dir, err := openDir(parent, name)
	if err != nil {
		return nil, err
	}
	if _, err = lstatAt(dir, recordsName); errors.Is(err, fs.ErrNotExist) {
		return dir, nil
	}
	closeQuietly(dir)
	if err == nil {
		err = invalid("name", fmt.Sprintf("is below %q, the root of another store: write it through that store", dir.Name()))
	}
	return nil, err
}

func (s *Store) createDir(parent *os.File, name string) (*os.File, error) {
	if err := mkdirAt(parent, name, s.dirMode); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	if err := parent.Sync(); err != nil {
		return nil, err
	}
	return openOwnDir(parent, name)
}

// target is a resolved file name. The file and its parent directories need not exist.
type target struct {
	dirs []string // the path's directories that exist on disk, outermost first
	base string
	dir  *os.File    // the parent directory; nil if missing
	file *os.File    // nil if it does not exist; opened by openPath
	info fs.FileInfo // the result of file.Stat
}

func (t *target) close() {
	closeQuietly(t.dir)
	closeQuietly(t.file)
}

// resolve looks up name, which must be a regular file or not exist. The caller closes the result.
func (s *Store) resolve(name string, open dirOpener) (*target, error) {
	dirs, base, err := splitName(name)
	if err != nil {
		return nil, err
	}
	t := &target{base: base}
	t.dir, err = s.walk(dirs, func(parent *os.File, name string) (*os.File, error) {
		dir, err := open(parent, name)
		if err == nil {
			t.dirs = append(t.dirs, name)
		}
		return dir, err
	})
	if err == nil {
		t.file, err = openPath(t.dir, base)
	}
	if err == nil {
		t.info, err = t.file.Stat()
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

func lstatAt(dir *os.File, name string) (fs.FileInfo, error) {
	f, err := openPath(dir, name)
	if err != nil {
		return nil, err
	}
	defer closeQuietly(f)
	return f.Stat()
}

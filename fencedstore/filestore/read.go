package filestore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"syscall"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/shorten"
)

// ReadFile returns a file's contents. It needs no fence. A missing file matches both
// [fencedstore.ErrNotFound] and [fs.ErrNotExist].
//
// The returned contents survive a power loss. ReadFile syncs the file's directory, in case the last
// writer stopped before syncing it.
func (s *Store) ReadFile(ctx context.Context, name string) (_ []byte, err error) {
	defer annotate(&err, "read", name)
	if err := pkg.CheckContext(ctx); err != nil {
		return nil, err
	}
	if err := s.checkRootForRead(); err != nil {
		return nil, err
	}
	t, err := s.resolve(name, openDir)
	if err != nil {
		return nil, err
	}
	defer t.close()
	data, err := t.read()
	if t.dir != nil {
		if err := t.dir.Sync(); err != nil && !errors.Is(err, syscall.EROFS) {
			return nil, err
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: %w", fencedstore.ErrNotFound, err)
	}
	return data, err
}

func (t *target) read() ([]byte, error) {
	if t.info == nil {
		return nil, fs.ErrNotExist
	}
	f, err := openRead(t.dir, t.base)
	if err != nil {
		return nil, err
	}
	defer closeQuietly(f)
	buf := bytes.NewBuffer(make([]byte, 0, t.info.Size()+bytes.MinRead))
	_, err = buf.ReadFrom(f)
	return buf.Bytes(), err
}

// FS returns a read-only view of the regular files and directories, excluding .fenced. An open file
// keeps its contents when it is replaced, and implements [io.Seeker] and [io.ReaderAt]. Unlike
// [Store.ReadFile], the view can show a write that has not been synced, and that a power loss could
// undo.
func (s *Store) FS() fs.FS { return view{s} }

type view struct{ store *Store }

// Open reports .fenced, symbolic links and special files as fs.ErrNotExist.
func (v view) Open(name string) (fs.File, error) {
	if !fs.ValidPath(name) {
		return nil, &fs.PathError{Op: "open", Path: shorten.Text(name), Err: fs.ErrInvalid}
	}
	if err := v.store.checkRootForRead(); err != nil {
		return nil, &fs.PathError{Op: "open", Path: shorten.Text(name), Err: err}
	}
	f, err := v.open(name)
	if errors.Is(err, fencedstore.ErrInvalidArgument) || errors.Is(err, syscall.ELOOP) {
		err = fs.ErrNotExist
	}
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: shorten.Text(name), Err: err}
	}
	return viewFile{f}, nil
}

func (v view) open(name string) (*os.File, error) {
	dirs, base, err := splitName(name)
	if err != nil {
		return nil, err
	}
	dir, err := v.store.walk(dirs, openDir)
	if err != nil {
		return nil, err
	}
	defer closeQuietly(dir)
	info, err := lstatAt(dir, base)
	if err != nil {
		return nil, err
	}
	if isHidden(fs.FileInfoToDirEntry(info)) {
		return nil, fs.ErrNotExist
	}
	return openRead(dir, base)
}

func isHidden(e fs.DirEntry) bool {
	return isReserved(e.Name()) || (!e.IsDir() && !e.Type().IsRegular())
}

type readOnlyFile interface {
	fs.ReadDirFile
	io.Seeker
	io.ReaderAt
}

type viewFile struct{ readOnlyFile }

// ReadDir omits .fenced, symbolic links and special files.
func (f viewFile) ReadDir(n int) ([]fs.DirEntry, error) {
	for {
		entries, err := f.readOnlyFile.ReadDir(n)
		if entries = slices.DeleteFunc(entries, isHidden); len(entries) > 0 || err != nil || n <= 0 {
			return entries, err
		}
	}
}

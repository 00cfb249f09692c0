package s3compat

import (
	"errors"
	"io"
	"io/fs"
	"path"
	"time"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// fileInfo describes a file or a directory of a snapshot.
type fileInfo struct {
	path  string
	entry *register.Entry // nil for a directory
}

// Name implements [fs.FileInfo].
func (i fileInfo) Name() string { return path.Base(i.path) }

// IsDir implements [fs.FileInfo].
func (i fileInfo) IsDir() bool { return i.entry == nil }

// Size implements [fs.FileInfo].
func (i fileInfo) Size() int64 {
	if i.IsDir() {
		return 0
	}
	return i.entry.Size
}

// Mode implements [fs.FileInfo].
func (i fileInfo) Mode() fs.FileMode {
	if i.IsDir() {
		return fs.ModeDir | 0o555
	}
	return 0o444
}

// ModTime implements [fs.FileInfo].
func (i fileInfo) ModTime() time.Time {
	if i.IsDir() {
		return time.Time{}
	}
	return i.entry.Modified()
}

// Sys implements [fs.FileInfo].
func (i fileInfo) Sys() any {
	if i.IsDir() {
		return nil
	}
	return infoOf(i.path, i.entry)
}

// Stat implements [fs.File] for the types that embed a fileInfo.
func (i fileInfo) Stat() (fs.FileInfo, error) { return i, nil }

// file is an [fs.File] that reads the value of one key. The download starts only at the first read.
type file struct {
	fileInfo

	snap   *snapshot
	offset int64
	body   io.ReadCloser // the open download, positioned at offset, or nil
	closed bool
}

func (f *file) open(offset, length int64) (io.ReadCloser, error) {
	switch {
	case f.closed:
		return nil, fs.ErrClosed
	case offset < 0:
		return nil, fs.ErrInvalid
	}
	o, err := f.snap.s.open(f.snap.ctx, f.snap.resource, f.path, f.entry, &GetOptions{Offset: min(offset, f.Size()), Length: length})
	if err != nil {
		return nil, err
	}
	return o.Body, nil
}

func (f *file) readError(err error) error {
	if err == nil || err == io.EOF { //nolint:errorlint // what wraps it is the error of a body that broke
		return err
	}
	return f.snap.pathError("read", f.path, err)
}

// Read implements [io.Reader].
func (f *file) Read(p []byte) (n int, err error) {
	if f.body == nil {
		if f.body, err = f.open(f.offset, 0); err != nil {
			return 0, f.readError(err)
		}
	}
	n, err = f.body.Read(p)
	f.offset += int64(n)
	return n, f.readError(err)
}

// ReadAt implements [io.ReaderAt], with one request for each call.
func (f *file) ReadAt(p []byte, offset int64) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	body, err := f.open(offset, int64(len(p)))
	if err != nil {
		return 0, f.readError(err)
	}
	defer func() { _ = body.Close() }()
	n, err := io.ReadFull(body, p[:min(int64(len(p)), max(f.Size()-offset, 0))])
	if err == nil && n < len(p) {
		err = io.EOF
	}
	return n, f.readError(err)
}

// Seek implements [io.Seeker].
func (f *file) Seek(offset int64, whence int) (int64, error) {
	switch whence {
	case io.SeekStart:
	case io.SeekCurrent:
		offset += f.offset
	case io.SeekEnd:
		offset += f.Size()
	default:
		offset = -1
	}
	if offset < 0 {
		return 0, f.snap.pathError("seek", f.path, fs.ErrInvalid)
	}
	if offset != f.offset {
		f.offset = offset
		f.dropBody()
	}
	return offset, nil
}

func (f *file) dropBody() {
	if f.body != nil {
		_ = f.body.Close()
		f.body = nil
	}
}

// Close implements [io.Closer].
func (f *file) Close() error {
	f.dropBody()
	f.closed = true
	return nil
}

// directory is an open directory. It is listed when it is first read.
type directory struct {
	fileInfo

	snap   *snapshot
	listed bool
	rest   []fs.DirEntry
}

var errIsDirectory = errors.New("is a directory")

// Read implements [fs.File].
func (d *directory) Read([]byte) (int, error) {
	return 0, d.snap.pathError("read", d.path, errIsDirectory)
}

// Close implements [fs.File].
func (*directory) Close() error { return nil }

// ReadDir implements [fs.ReadDirFile].
func (d *directory) ReadDir(n int) (entries []fs.DirEntry, err error) {
	if !d.listed {
		if d.rest, err = d.snap.list(d.path); err != nil {
			return nil, d.snap.pathError("readdir", d.path, err)
		}
		d.listed = true
	}
	if n > 0 && len(d.rest) == 0 {
		return nil, io.EOF
	}
	if n <= 0 || n > len(d.rest) {
		n = len(d.rest)
	}
	entries, d.rest = d.rest[:n:n], d.rest[n:]
	return entries, nil
}

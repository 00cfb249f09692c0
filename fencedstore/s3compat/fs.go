package s3compat

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/commit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3err"
	"github.com/fenced-go/fenced/internal/shorten"
)

// ErrSnapshotExpired says that a file system from [Store.FS] is too old: data that it needs was
// replaced, and GC has removed the old data. Call FS again.
var ErrSnapshotExpired = errors.New("s3compat: the snapshot has expired")

// FS returns the keys of a resource as a read-only file system, as of this moment: later writes do
// not show. Reads use ctx, so keep it alive while you read. Once the snapshot is older than
// Options.Grace, reads may fail with [ErrSnapshotExpired].
//
// Slashes in keys separate directories. A key is left out if it is not an [fs.ValidPath], has a
// backslash, or is also a directory. Files implement [io.Seeker] and [io.ReaderAt], and the Sys
// of their FileInfo is an [Info]. The file system is safe for concurrent use.
func (s *Store) FS(ctx context.Context, resource string) (fs.FS, error) {
	snap := &snapshot{ctx: ctx, s: s}
	err := s.view(ctx, resource, func(st commit.State) error {
		snap.resource = strings.Clone(resource) // the caller may reuse the name's memory
		snap.seq = st.Seq()
		snap.view = s.registers.ViewOf(snap.resource, st)
		return nil
	})
	if err != nil {
		return nil, s.wrapError("fs", s.layout.Key(resource), fencedstore.Fence{}, err)
	}
	return snap, nil
}

// snapshot is one version of a resource as a file system.
type snapshot struct {
	ctx      context.Context //nolint:containedctx // the methods of fs.FS have none
	s        *Store
	resource string
	seq      int64
	view     register.View
}

func isFileName(key string) bool {
	return fs.ValidPath(key) && key != "." && !strings.Contains(key, `\`)
}

// Open implements [fs.FS].
func (snap *snapshot) Open(name string) (fs.File, error) {
	info, err := snap.stat(name)
	switch {
	case err != nil:
		return nil, snap.pathError("open", name, err)
	case info.IsDir():
		return &directory{fileInfo: info, snap: snap}, nil
	}
	return &file{fileInfo: info, snap: snap}, nil
}

func (snap *snapshot) stat(name string) (fileInfo, error) {
	if !fs.ValidPath(name) {
		return fileInfo{}, fs.ErrInvalid
	}
	if len(name) > MaxKey {
		return fileInfo{}, fs.ErrNotExist
	}
	name = strings.Clone(name) // the result keeps the name
	if name == "." {
		return fileInfo{path: name}, nil
	}
	isDir := false
	err := snap.view.Range(snap.ctx, name+"/", "", func(key string, _ *register.Entry) bool {
		isDir = isFileName(key)
		return !isDir
	})
	if err != nil || isDir {
		return fileInfo{path: name}, err
	}
	en, err := snap.view.Get(snap.ctx, name)
	if err == nil && (en == nil || !isFileName(name)) {
		err = fs.ErrNotExist
	}
	return fileInfo{path: name, entry: en}, err
}

// list returns the entries of a directory, sorted. It skips the keys in subdirectories.
func (snap *snapshot) list(dir string) ([]fs.DirEntry, error) {
	prefix := strings.TrimPrefix(dir+"/", "./")
	found := map[string]fs.DirEntry{}
	from := prefix
	for more := true; more; {
		more = false
		err := snap.view.Range(snap.ctx, prefix, from, func(key string, en *register.Entry) bool {
			if !isFileName(key) {
				return true
			}
			name, _, nested := strings.Cut(key[len(prefix):], "/")
			if nested {
				en = nil
				from = prefix + name + "0" // skips the subdirectory, since "0" is the byte after "/"
				more = true
			}
			found[name] = fs.FileInfoToDirEntry(fileInfo{path: path.Join(dir, name), entry: en})
			return !nested
		})
		if err != nil {
			return nil, err
		}
	}
	return slices.SortedFunc(maps.Values(found), func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) }), nil
}

func (snap *snapshot) pathError(op, name string, err error) error {
	if s3err.IsMissing(err) {
		if st, failed := snap.s.registers.Read(snap.ctx, snap.resource); failed != nil || st.Seq() != snap.seq {
			err = cmp.Or(failed, ErrSnapshotExpired)
		}
	}
	return &fs.PathError{Op: op, Path: shorten.Text(name), Err: err}
}

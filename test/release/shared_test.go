package release_test

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
)

// shared has the checkouts and programs that several tests use.
var shared struct {
	dir     string
	created sync.Map // a *sync.Once for each name
}

type withSharedDir struct{ *testing.M }

func (m withSharedDir) Run() int {
	dir, err := os.MkdirTemp("", "fenced-release")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer func() { _ = os.RemoveAll(dir) }()
	shared.dir = dir
	return m.M.Run()
}

// sharedPath returns a path that all tests share. Only the first call for each name runs create.
func sharedPath(t *testing.T, name string, create func(path string)) string {
	t.Helper()
	path := filepath.Join(shared.dir, name)
	entry, _ := shared.created.LoadOrStore(name, new(sync.Once))
	once, _ := entry.(*sync.Once)
	once.Do(func() {
		check(t, os.MkdirAll(filepath.Dir(path), 0o700))
		create(path)
	})
	return path
}

// checkout returns a folder with the release's files, which tests must not change.
func (r release) checkout(t *testing.T) string {
	t.Helper()
	return sharedPath(t, r.version+"/source", func(dir string) { r.cloneTo(t, dir) })
}

func (r release) cloneTo(t *testing.T, dir string) {
	t.Helper()
	run(t, root, "git", "clone", "--quiet", "--no-checkout", ".", dir)
	run(t, dir, "git", "checkout", "--quiet", r.commit)
}

// command returns the path of the release's fenced.
func (r release) command(t *testing.T) string {
	t.Helper()
	return sharedPath(t, r.version+"/bin/fenced", func(path string) { buildTo(t, r.checkout(t), path, "./cmd/fenced") })
}

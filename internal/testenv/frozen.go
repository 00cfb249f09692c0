package testenv

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Release holds frozen copies of the scripts or SQL statements that one release of fenced sends to
// a server. It is safe for concurrent use.
type Release struct {
	// Number is the N in the name of the release's folder, vN.
	Number int
	texts  map[string]string
}

// String returns the name of the release's folder.
func (r Release) String() string { return "v" + strconv.Itoa(r.Number) }

// Has reports whether the release has a script or statement with the given name.
func (r Release) Has(name string) bool {
	_, ok := r.texts[name]
	return ok
}

// Text returns a script or statement by its file name, without the extension. It fails the test if
// the release has no such file.
func (r Release) Text(tb testing.TB, name string) string {
	tb.Helper()
	if !r.Has(name) {
		tb.Fatalf("release %v has no text %q", r, name)
	}
	return r.texts[name]
}

// Releases loads one Release from each of the subfolders v1, v2, … of dir, oldest first. A
// subfolder contains only new and changed files, and its release inherits the other files from
// earlier releases. Releases fails the test if dir has no such subfolder.
func Releases(tb testing.TB, dir string) []Release {
	tb.Helper()
	var releases []Release
	entries, err := os.ReadDir(dir)
	if err != nil {
		tb.Fatal(err)
	}
	for _, entry := range entries {
		digits, found := strings.CutPrefix(entry.Name(), "v")
		if number, err := strconv.Atoi(digits); found && err == nil {
			releases = append(releases, Release{Number: number})
		}
	}
	if len(releases) == 0 {
		tb.Fatalf("%s has no release", dir)
	}
	slices.SortFunc(releases, func(a, b Release) int { return a.Number - b.Number })
	texts := make(map[string]string)
	for i, r := range releases {
		readTexts(tb, filepath.Join(dir, r.String()), texts)
		releases[i].texts = maps.Clone(texts)
	}
	return releases
}

func readTexts(tb testing.TB, dir string, texts map[string]string) {
	tb.Helper()
	files, err := os.ReadDir(dir)
	if err != nil {
		tb.Fatal(err)
	}
	for _, file := range files {
		text, err := os.ReadFile(filepath.Join(dir, file.Name()))
		if err != nil {
			tb.Fatal(err)
		}
		texts[strings.TrimSuffix(file.Name(), filepath.Ext(file.Name()))] = string(text)
	}
}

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

// Release has the scripts or statements that one release sends. It is safe for concurrent use.
type Release struct {
	// Number is N of the folder vN.
	Number int
	texts  map[string]string
}

// String returns the name of the release's folder.
func (r Release) String() string { return "v" + strconv.Itoa(r.Number) }

// Has reports whether the release sends a text of that name.
func (r Release) Has(name string) bool {
	_, ok := r.texts[name]
	return ok
}

// Text returns the text of a file, named without its extension. A missing text ends the test.
func (r Release) Text(tb testing.TB, name string) string {
	tb.Helper()
	if !r.Has(name) {
		tb.Fatalf("release %v has no text %q", r, name)
	}
	return r.texts[name]
}

// Releases reads the folders v1, v2… of dir, oldest first. A folder has only new and changed
// texts, and inherits the others. The test ends if there is no such folder.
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

package release_test

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestReleasedTestdataIsFrozen(t *testing.T) {
	for _, r := range releases {
		found := false
		for _, pkg := range []string{"fencedlock", "fencedstore/postgres", "fencedstore/redisstore"} {
			dir, base := fmt.Sprint(pkg, "/testdata/v", r.number), r.commit
			// The folder may have been added after the release. Compare with its first commit.
			if !r.has(t, dir) {
				base, _, _ = strings.Cut(run(t, root, "git", "log", "--reverse", "--format=%H", r.commit+"..", "--", dir), "\n")
			}
			if base == "" {
				continue
			}
			found = true
			if diff := run(t, root, "git", "diff", base, "--", dir); diff != "" {
				t.Errorf("%s of release %s has changed:\n%s", dir, r.version, diff)
			}
		}
		if !found {
			t.Run(r.version+" needs no folder", func(t *testing.T) { checkTextsAreInherited(t, r) })
		}
	}
}

// checkTextsAreInherited checks a version that has no testdata folder of its own. Its Lua scripts
// and SQL must equal the copies saved for earlier versions.
func checkTextsAreInherited(t *testing.T, r release) {
	t.Helper()
	r.skipIfInBetween(t, releases)
	dir := t.TempDir()
	r.cloneTo(t, dir)
	t.Setenv("FENCED_TEST_FREEZE", "sent")
	run(t, dir, "go", "test", "-trimpath", "-vet=off", "-count=1", "-run=^TestFreeze$", "./fencedlock/internal/redisnode", "./fencedstore/postgres")

	sent := map[string]map[string]string{
		"fencedlock":             readTexts(t, filepath.Join(dir, "fencedlock/testdata/sent/*.lua")),
		"fencedstore/postgres":   readTexts(t, filepath.Join(dir, "fencedstore/postgres/testdata/sent/*.sql")),
		"fencedstore/redisstore": readRedisStoreScripts(t, dir),
	}
	for pkg, texts := range sent {
		if len(texts) == 0 {
			t.Errorf("%s: found no scripts or statements", pkg)
		}
		inherited := r.inheritedTexts(t, pkg)
		for name, text := range texts {
			if text != inherited[name] {
				t.Errorf("%s is new or changed, but there is no folder %s/testdata/v%d", name, pkg, r.number)
			}
		}
	}
}

// inheritedTexts returns the files that versions before r saved in pkg/testdata. If several saved
// the same file, the newest wins.
func (r release) inheritedTexts(t *testing.T, pkg string) map[string]string {
	t.Helper()
	texts := make(map[string]string)
	for _, earlier := range releases[:slices.Index(releases, r)] {
		maps.Copy(texts, readTexts(t, filepath.Join(root, pkg, "testdata", fmt.Sprint("v", earlier.number), "*.*")))
	}
	return texts
}

func readRedisStoreScripts(t *testing.T, dir string) map[string]string {
	t.Helper()
	scripts := readTexts(t, filepath.Join(dir, "fencedstore/redisstore/*.lua"))
	prelude := scripts["prelude.lua"]
	delete(scripts, "prelude.lua")
	for name, script := range scripts {
		scripts[name] = prelude + script
	}
	return scripts
}

func readTexts(t *testing.T, pattern string) map[string]string {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	check(t, err)
	texts := make(map[string]string)
	for _, path := range paths {
		text, err := os.ReadFile(path)
		check(t, err)
		texts[filepath.Base(path)] = string(text)
	}
	return texts
}

// Comparing with the newest version is enough, because it contains all earlier migrations. The
// pattern migrations/*.sql covers migrations/mysql too.
func TestReleasedMigrationsAreFrozen(t *testing.T) {
	newest := releases[len(releases)-1]
	changed := run(t, root, "git", "diff", "--name-only", "--no-renames", "--diff-filter=a", newest.commit, "--", "migrations/*.sql")
	for name := range strings.FieldsSeq(changed) {
		released := run(t, root, "git", "show", newest.commit+":"+name)
		current, err := os.ReadFile(filepath.Join(root, name))
		check(t, err)
		if withoutOwnerRefusal(string(current)) != withoutOwnerRefusal(released) {
			t.Errorf("%s of release %s has changed; add a new migration instead", name, newest.version)
		}
	}
}

// ownerRefusal matches one error message, which may be reworded even in a released migration.
// Postgres raises it while that migration runs, so no later migration could correct it.
var ownerRefusal = regexp.MustCompile(`(?s)RAISE EXCEPTION 'the schema fencedstore must belong to .*?';\n`)

func withoutOwnerRefusal(migration string) string {
	return strings.TrimSpace(ownerRefusal.ReplaceAllString(migration, "RAISE EXCEPTION"))
}

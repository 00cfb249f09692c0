package release_test

import (
	"fmt"
	"strings"
	"testing"
)

func TestReleasedTestdataIsFrozen(t *testing.T) {
	for _, r := range releases {
		found := false
		for _, pkg := range []string{"fencedlock", "fencedstore/postgres", "fencedstore/redisstore"} {
			dir, base := fmt.Sprint(pkg, "/testdata/v", r.number), r.commit
			if !r.has(t, dir) { // it was made after the release, or nothing had changed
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
			t.Errorf("release %s has no folder testdata/v%d", r.version, r.number)
		}
	}
}

// The newest release has the migrations of all. TestDataOfEachReleaseOpens compares the schemas of the others.
// The pattern also matches migrations/mysql.
func TestReleasedMigrationsAreFrozen(t *testing.T) {
	newest := releases[len(releases)-1]
	if diff := run(t, root, "git", "diff", "--no-renames", "--diff-filter=a", newest.commit, "--", "migrations/*.sql"); diff != "" {
		t.Errorf("migrations of release %s have changed; add a new one instead:\n%s", newest.version, diff)
	}
}

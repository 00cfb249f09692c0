package release_test

import "testing"

// Comparing with the last release is enough, because it contains all earlier migrations. The
// pattern migrations/*.sql covers migrations/mysql too.
func TestReleasedMigrationsAreFrozen(t *testing.T) {
	changed := run(t, root, "git", "diff", "--name-only", "--no-renames", "--diff-filter=a", last.commit, "--", "migrations/*.sql")
	if changed != "" {
		t.Errorf("migrations of release %s have changed; add a new migration instead:\n%s", last.version, changed)
	}
}

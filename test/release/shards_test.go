package release_test

import (
	"fmt"
	"strings"
	"testing"
)

// After the page's own steps, a billed tenant moves, and the page's loop runs again.
func TestShardsPageWorksFromAClone(t *testing.T) {
	n := newNewcomer(t)
	page := readPage(t, "docs/shards.md")
	_, loop, found := strings.Cut(page, "day=$(date +%F)\n")
	if !found {
		t.Fatal("docs/shards.md has no loop that bills")
	}
	loop, _, _ = strings.Cut(loop, "```")
	n.follow(t, page+shellBlock(
		"shards move south A",
		loop,
		`fenced run billing/south --postgres "$SHARD_B" --pg-env -- \`,
		`  psql -q -v tenant=south -v version=0 -v day=2000-01-01 -f examples/shards/bill.sql || echo "on the old shard: exit $?"`,
		"# on the old shard: exit 3",
	))
	for db, want := range map[string]string{"shard_a": "[[south]]", "shard_b": "[[south]]", "shard_c": "[[north]]"} {
		if got := fmt.Sprint(n.postgres.Do(t, db, "SELECT tenant FROM invoice")); got != want {
			t.Errorf("%s has invoices for %s, want %s", db, got, want)
		}
	}
}

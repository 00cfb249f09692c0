package release_test

import (
	"fmt"
	"testing"
)

func TestShardsPageWorksFromAClone(t *testing.T) {
	n := newNewcomer(t)
	bill := lineOf(t, "docs/shards.md", "sh examples/shards/bill.sh")
	page := readPage(t, "examples/shards/README.md") + readPage(t, "docs/shards.md")
	n.follow(t, shellBlock("date() { echo 2026-03-01; }")+page+shellBlock(
		// Simulate a tenant move that crashed before its last step: move the tenant, then undo the
		// update of the table "directory".
		"shards move south A",
		`psql "$DIRECTORY" -c "UPDATE directory SET shard = 'B', version = 0 WHERE tenant = 'south'"`,
		bill,

		"shards add west A",
		"SHARD_C= "+bill+` || echo "without a shard: exit $?"`,
		"# without a shard: exit 1",
		"DIRECTORY=$server/missing "+bill+` || echo "without the directory: exit $?"`,
		"# without the directory: exit 2",

		`fenced run billing/south --postgres "$SHARD_B" --pg-env -- \`,
		`  psql -q -v tenant=south -v version=0 -v day=2000-01-01 -f examples/shards/bill.sql || echo "on the old shard: exit $?"`,
		"# on the old shard: exit 3",
	))
	for db, want := range map[string]string{"shard_a": "[[south] [west]]", "shard_b": "[[south]]", "shard_c": "[[north]]"} {
		if got := fmt.Sprint(n.postgres.Do(t, db, "SELECT tenant FROM invoice ORDER BY tenant")); got != want {
			t.Errorf("%s has invoices for %s, want %s", db, got, want)
		}
	}
}

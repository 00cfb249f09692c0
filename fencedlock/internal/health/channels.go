package health

import (
	"context"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/redisnode"
	"github.com/fenced-go/fenced/internal/shorten"
)

// checkChannels adds a finding if the ACL denies the Pub/Sub channels that wake waiters. Locking
// works without them, so the self-test would not notice.
func checkChannels(ctx context.Context, r *Report, node *redisnode.Node, addr, prefix string) {
	if node.DeniesWakeUps(ctx, prefix, backend.NewKeys(prefix, testResource).Lock) {
		r.Add(Notice, "rights", addr, "the user may not use the Pub/Sub channels that wake waiters, so a takeover can be many seconds slower",
			"add to the user's ACL: &"+shorten.Text(prefix)+"* +subscribe +publish")
	}
}

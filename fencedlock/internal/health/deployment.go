package health

import (
	"context"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/redisnode"
)

// maxTestNames limits how many resource names testResources tries while looking for one on each
// primary.
const maxTestNames = 10_000

// Deployment checks the primaries of one Redis deployment.
type Deployment struct {
	Node   *redisnode.Node
	Client redis.UniversalClient // as the application configured it
	Prefix string
	TTL    time.Duration
	// NeedsFsync says that acquires wait for the append-only file.
	NeedsFsync bool
	// Unfair says that waiters poll instead of queueing, so access to Pub/Sub is not checked.
	Unfair bool
}

// Check implements [Checker].
func (d Deployment) Check(ctx context.Context, r *Report, selfTest func(resource, node string)) error {
	checkClient(r, d.Client, d.TTL)
	primaries, err := d.Node.Primaries(ctx)
	if err != nil {
		selfTest(testResource, "")
		return err
	}
	r.Nodes = len(primaries)
	resources := d.testResources(ctx, primaries)
	reachable := true
	for _, primary := range primaries {
		p := probeServer(ctx, primary, d.Node.Timeouts())
		p.report(r)
		if p.unreachable != nil {
			reachable = false
		}
		if _, single := d.Client.(*redis.Client); single && p.info["cluster_enabled"] == "1" {
			r.Add(Warning, "client", p.node, "this is a Cluster node, and the client follows neither redirects nor failovers", "use redis.NewClusterClient")
		}
		if d.NeedsFsync && p.unreachable == nil {
			p.checkFsync(r)
		}
		if resource := resources[p.node]; resource != "" {
			selfTest(resource, p.node)
		} else {
			r.Add(Unknown, "rights", p.node, "no name was found that this server has the lock of", "see that it has slots")
		}
	}
	if reachable && !d.Unfair {
		checkChannels(ctx, r, d.Node, "", d.Prefix)
	}
	return nil
}

// testResources maps each primary's address to a resource whose lock is stored on that primary.
func (d Deployment) testResources(ctx context.Context, primaries []redis.UniversalClient) map[string]string {
	if len(primaries) == 1 {
		return map[string]string{redisnode.Addr(primaries[0]): testResource}
	}
	found := make(map[string]string, len(primaries))
	for i := 0; i < maxTestNames && len(found) < len(primaries); i++ {
		resource := testResource
		if i > 0 {
			resource += "." + strconv.Itoa(i)
		}
		primary, err := d.Node.PrimaryFor(ctx, backend.NewKeys(d.Prefix, resource).Lock)
		if err != nil {
			break
		}
		if addr := redisnode.Addr(primary); found[addr] == "" {
			found[addr] = resource
		}
	}
	return found
}

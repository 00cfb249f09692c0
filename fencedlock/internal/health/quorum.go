package health

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/quorum"
	"github.com/fenced-go/fenced/fencedlock/internal/redisnode"
	"github.com/fenced-go/fenced/internal/remedy"
)

// Quorum checks each node of a quorum separately, because a working majority would hide faulty
// nodes.
type Quorum struct {
	Quorum        *quorum.Quorum
	Clients       []redis.UniversalClient // in the order of Quorum's members
	Nodes         []*redisnode.Node       // in the order of Quorum's members
	Prefix, Label string
	TTL           time.Duration
	NodesPersist  bool
	// Unfair says that waiters poll instead of queueing, so access to Pub/Sub is not checked.
	Unfair bool
}

// Check implements [Checker].
func (q Quorum) Check(ctx context.Context, r *Report, selfTest func(resource, node string)) error {
	selfTest(testResource, "")
	r.Nodes = len(q.Clients)
	if r.Nodes%2 == 0 {
		r.Add(Notice, "quorum", "", fmt.Sprintf("of %d nodes only %d may be down, as of %d", r.Nodes, q.Quorum.Tolerance(), r.Nodes-1), "take an odd number")
	}
	reports := make([]Report, r.Nodes)
	var wg sync.WaitGroup
	for i := range reports {
		wg.Go(func() { q.checkNode(ctx, i, &reports[i]) })
	}
	wg.Wait()
	for _, node := range reports {
		r.Findings = append(r.Findings, node.Findings...)
	}
	for i, others := range q.Quorum.Register(ctx) {
		for _, other := range others {
			r.Add(Warning, "quorum", redisnode.Addr(q.Clients[i]),
				fmt.Sprintf("at %s a Locker with the same prefix used this server in the quorum %q, and both can hold one name", other.At.Format(time.RFC3339), other.Addrs()),
				"give all Lockers the same nodes; this finding ends an hour after the last use")
		}
	}
	return nil
}

func (q Quorum) checkNode(ctx context.Context, index int, r *Report) {
	addr := redisnode.Addr(q.Clients[index])
	checkClient(r, q.Clients[index], q.TTL)
	owner := backend.NewOwner(q.Prefix, testResource)
	owner.Label = q.Label
	err := q.Quorum.TryNode(ctx, index, owner)
	_, loginRefused := errors.AsType[*redisnode.LoginError](err)
	switch _, quarantined := errors.AsType[*quorum.QuarantineError](err); {
	case quarantined:
		r.Add(Warning, "quorum", addr, err.Error(), "set Options.NodesPersist if it keeps what it has acknowledged")
	case backend.IsTransient(err) && !loginRefused:
		r.Add(Warning, "quorum", addr, "it does not answer: "+err.Error(), "bring it back: the others bear one failure less")
		return
	case err != nil:
		r.AddRefusal(addr, err.Error())
	}
	p := probeServer(ctx, q.Clients[index], q.Quorum.Timeouts())
	p.report(r)
	if p.unreachable == nil && !q.Unfair {
		checkChannels(ctx, r, q.Nodes[index], addr, q.Prefix)
	}
	aof := p.config["appendonly"]
	fsync := p.config["appendfsync"]
	syncsEveryWrite := aof == "yes" && fsync == "always"
	if q.NodesPersist && p.unreachable == nil && !syncsEveryWrite {
		r.Add(Critical, "persistence", addr, fmt.Sprintf("Options.NodesPersist is set, and appendonly is %q, appendfsync %q", aof, fsync),
			"do without the option; or run CONFIG SET appendfsync always, and "+remedy.AppendOnly)
	}
}

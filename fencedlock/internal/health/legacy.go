package health

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/quorum"
	"github.com/fenced-go/fenced/fencedlock/internal/redisnode"
	"github.com/fenced-go/fenced/fencedstore"
)

// Legacy runs the embedded Checker, and then checks the servers of another lock library.
type Legacy struct {
	Checker
	Quorum  *quorum.Quorum
	Servers []LegacyServer // in the order of Quorum's members
	Prefix  string
}

// LegacyServer is a Redis server or deployment on which another lock library stores its locks
// (Options.Legacy).
type LegacyServer struct {
	Addr string
	Node *redisnode.Node
}

// Check implements [Checker]. It fails unless a majority of l.Servers answers.
func (l Legacy) Check(ctx context.Context, r *Report, selfTest func(resource, node string)) error {
	err := l.Checker.Check(ctx, r, selfTest)
	reports := make([]Report, len(l.Servers))
	outages := make([]error, len(l.Servers))
	var wg sync.WaitGroup
	for i := range l.Servers {
		wg.Go(func() { outages[i] = l.checkServer(ctx, i, &reports[i]) })
	}
	wg.Wait()
	var silent []backend.NodeError
	for i, server := range reports {
		for _, f := range server.Findings {
			if !slices.Contains(r.Findings, f) { // avoid duplicates: a legacy server may also be one of the Locker's own
				r.Findings = append(r.Findings, f)
			}
		}
		if outages[i] != nil {
			silent = append(silent, backend.NodeError{Addr: l.Servers[i].Addr, Err: outages[i]})
		}
	}
	if len(silent) > l.Quorum.Tolerance() {
		n := len(l.Servers)
		return cmp.Or[error](err, &backend.TransientError{Err: &backend.QuorumError{Need: n - l.Quorum.Tolerance(), Of: n, Nodes: silent}})
	}
	return err
}

// checkServer adds the findings about one legacy server to r. It returns an error if the server
// does not answer.
func (l Legacy) checkServer(ctx context.Context, index int, r *Report) error {
	server := l.Servers[index]
	key := l.Prefix + testResource
	owner := backend.Owner{Keys: backend.Keys{Lock: key}, Holder: fencedstore.NewHolder(), Label: "check"}
	switch err := l.Quorum.TryNode(ctx, index, owner); {
	case backend.IsTransient(err):
		r.Add(Warning, "legacy", server.Addr, "this server of Options.Legacy does not answer: "+err.Error(), "bring it back: every lock needs a majority of them")
		return err
	// A denied key proves nothing: the ACL may allow the real keys, but not our test key.
	case err != nil && strings.Contains(err.Error(), "NOPERM") && strings.Contains(err.Error(), " key"):
		r.Add(Unknown, "legacy", server.Addr, "the user may not lock the key "+key, "make sure that it has the keys of the old lock")
	case err != nil:
		r.Add(Critical, "legacy", server.Addr, "this server of Options.Legacy refuses locks: "+err.Error(), "see docs/redis.md for the rights that are needed")
	}
	primaries, err := server.Node.Primaries(ctx)
	for _, primary := range primaries {
		probeServer(ctx, primary, server.Node.Timeouts()).report(r)
	}
	return err
}

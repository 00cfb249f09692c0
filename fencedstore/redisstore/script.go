package redisstore

import (
	"context"
	_ "embed"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
)

var (
	//go:embed claim.lua
	claimSource string
	//go:embed exec.lua
	execSource string

	claimScript = script{"claim", redis.NewScript(claimSource)}
	execScript  = script{"write", redis.NewScript(execSource)}
)

type script struct {
	op  string
	lua *redis.Script
}

// rejections are the errors with which Redis answers before a script has changed anything.
var rejections = []string{
	"BUSY", "CLUSTERDOWN", "CROSSSLOT", "LOADING", "MISCONF", "NOAUTH", "NOPERM", "NOREPLICAS", "OOM", "READONLY", "TRYAGAIN", "WRONGTYPE",
}

// sendCounter is a script's last argument. go-redis encodes it anew for each retry and
// redirection, and has no other way to tell how often it sent a command.
type sendCounter struct{ n atomic.Int32 }

// MarshalBinary implements encoding.BinaryMarshaler.
func (c *sendCounter) MarshalBinary() ([]byte, error) {
	c.n.Add(1)
	return nil, nil
}

// String is what tracing hooks show.
func (*sendCounter) String() string { return "" }

// run runs the script. resent says that an earlier copy may have run as well.
func (s script) run(ctx context.Context, c redis.Scripter, f fencedstore.Fence, keys []string, args []any) (reply any, resent bool, err error) {
	var sends sendCounter
	args = append(args, &sends)
	reply, err = s.lua.EvalSha(ctx, c, keys, args...).Result()
	if err != nil && redis.HasErrorPrefix(err, "NOSCRIPT") {
		sends.n.Add(-1)
		reply, err = s.lua.Eval(ctx, c, keys, args...).Result()
	}
	switch n := sends.n.Load(); {
	case err == nil:
		return reply, n > 1, nil
	case n == 0, n == 1 && slices.ContainsFunc(rejections, func(code string) bool { return redis.HasErrorPrefix(err, code) }):
		return nil, false, fmt.Errorf("redisstore: %s: %w", s.op, err)
	default:
		return nil, n > 1, &fencedstore.UnknownOutcomeError{Op: s.op, Fence: f, Err: err}
	}
}

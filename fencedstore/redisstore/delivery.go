package redisstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/internal/refusals"
)

// rejectionPrefixes identify the errors that Redis returns without running the script.
var rejectionPrefixes = []string{
	"ASK ", "BUSY ", "CLUSTERDOWN", "CROSSSLOT", "LOADING", "MASTERDOWN", "MISCONF", "MOVED ", "NOAUTH", "NOPERM ",
	"NOREPLICAS", "NOSCRIPT", "OOM ", "READONLY", "TRYAGAIN", "max number of clients", "unknown command",
}

// isRejection reports whether err proves that Redis rejected a script before it wrote anything.
func isRejection(err error) bool {
	reply, ok := errors.AsType[redis.Error](err)
	switch {
	case !ok:
		return false
	case strings.HasSuffix(reply.Error(), " (nothing was changed)"):
		return true
	case strings.Contains(reply.Error(), "user_script"): // the script failed midway, and may have written
		return false
	}
	return slices.ContainsFunc(rejectionPrefixes, func(code string) bool { return redis.HasErrorPrefix(err, code) })
}

// delivery tracks the attempts to send one script call, which go-redis retries after errors and
// redirections. It tells whether a failed call may have taken effect. It is safe for concurrent
// use.
type delivery struct {
	ctx   context.Context //nolint:containedctx // the caller's; go-redis may have one with a later deadline
	op    string
	fence fencedstore.Fence

	mu        sync.Mutex
	inDoubt   int  // the number of sent attempts whose outcome is unknown
	awaiting  bool // the latest attempt has no result yet
	abandoned bool
}

// MarshalBinary counts an attempt to send the script. If the caller has given up, it tells the script
// to do nothing. It never fails, because go-redis would close a connection that other commands may share,
// as when a wrapper hides a FullDuplex pipeliner.
//
// We pass d as a dummy script argument. go-redis encodes the arguments anew for each attempt, and
// so calls this method every time.
func (d *delivery) MarshalBinary() ([]byte, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.abandoned || d.ctx.Err() != nil { // as while go-redis has logged in on a new connection
		d.awaiting = false // the script's rejection says nothing of an earlier attempt
		return []byte("skip"), nil
	}
	d.inDoubt++
	d.awaiting = true
	return nil, nil
}

// String makes tracing hooks print d as an empty argument.
func (*delivery) String() string { return "" }

// observe records the result of one attempt to send the script. A rejected attempt cannot have
// written anything, so it no longer counts as an unknown outcome.
func (d *delivery) observe(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	// Ignore errors between attempts: they come from go-redis reconnecting.
	if d.awaiting && isRejection(err) {
		d.inDoubt--
	}
	d.awaiting = false
}

// resolveAttempt records that a reply has revealed the outcome of one attempt.
func (d *delivery) resolveAttempt() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.inDoubt--
}

// isInDoubt reports whether the outcome of any attempt is unknown.
func (d *delivery) isInDoubt() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.inDoubt > 0
}

// fail prevents further attempts, and turns err into the call's error. If any attempt may have
// taken effect, the result is an unknown outcome.
func (d *delivery) fail(ctx context.Context, err error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.abandoned = true
	verdict := refusals.Is(err) || errors.Is(err, fencedstore.ErrInvalidArgument) || errors.Is(err, ErrCorrupt)
	switch {
	case verdict && d.inDoubt > 0:
		return d.unknown(storekit.RefusedRetry(err))
	case verdict:
		return err
	case d.inDoubt > 0:
		return d.unknown(storekit.WithCause(ctx, err))
	}
	return fmt.Errorf("redisstore: %s: %w", d.op, storekit.WithCause(ctx, err))
}

func (d *delivery) unknown(cause error) error {
	return &fencedstore.UnknownOutcomeError{Op: d.op, Fence: d.fence, Err: cause}
}

// observedCmd wraps a command so that we see the error of every attempt that go-redis makes, not
// just the last.
type observedCmd struct {
	*redis.Cmd
	delivery   *delivery
	mustDivert bool // a FullDuplex pipeliner has yet to choose the command's connection
}

// isFullDuplex reports whether c is an AutoPipeliner whose pipelines share one connection.
func isFullDuplex(c redis.Cmdable) bool {
	pipeliner, ok := c.(interface {
		Config() redis.AutoPipelineOptions
	})
	return ok && pipeliner.Config().FullDuplex
}

// NoRetry makes a FullDuplex pipeliner use a pooled connection. On its shared connection, go-redis also
// encodes a command to measure it, and retries without SetErr, so that every refusal would be in doubt.
func (c *observedCmd) NoRetry() bool { return c.mustDivert || c.Cmd.NoRetry() }

// SetErr is called by go-redis after each attempt, and when it diverts the command.
func (c *observedCmd) SetErr(err error) {
	c.mustDivert = false
	c.delivery.observe(err)
	c.Cmd.SetErr(err)
}

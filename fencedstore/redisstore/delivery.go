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

// rejectionPrefixes begin the errors with which Redis answers in place of running a script.
var rejectionPrefixes = []string{
	"ASK ", "BUSY ", "CLUSTERDOWN", "CROSSSLOT", "LOADING", "MASTERDOWN", "MISCONF", "MOVED ", "NOAUTH", "NOPERM ",
	"NOREPLICAS", "NOSCRIPT", "OOM ", "READONLY", "TRYAGAIN", "max number of clients", "unknown command",
}

// isRejection reports whether err is a reply that says that a script has changed nothing.
func isRejection(err error) bool {
	reply, ok := errors.AsType[redis.Error](err)
	switch {
	case !ok:
		return false
	case strings.HasSuffix(reply.Error(), " (nothing was changed)"):
		return true
	case strings.Contains(reply.Error(), "user_script"): // raised halfway
		return false
	}
	return slices.ContainsFunc(rejectionPrefixes, func(code string) bool { return redis.HasErrorPrefix(err, code) })
}

// delivery follows the copies of one call, which go-redis sends again after errors and
// redirections, to tell whether any can have taken effect. It is safe for concurrent use.
type delivery struct {
	op    string
	fence fencedstore.Fence

	mu        sync.Mutex
	inDoubt   int  // sent, and of unknown effect
	awaiting  bool // the latest copy has no result yet
	abandoned bool
}

var errAbandoned = errors.New("the caller has stopped waiting")

// MarshalBinary counts a copy. The delivery is a script's last argument, which go-redis encodes
// anew for each copy.
func (d *delivery) MarshalBinary() ([]byte, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.abandoned {
		return nil, errAbandoned
	}
	d.inDoubt++
	d.awaiting = true
	return nil, nil
}

// String is what tracing hooks show.
func (*delivery) String() string { return "" }

// observe takes the first result after a copy as its answer. Later errors are those of new connections.
func (d *delivery) observe(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.awaiting && isRejection(err) {
		d.inDoubt--
	}
	d.awaiting = false
}

// resolveAttempt says that the effect of the copy whose reply has arrived is known.
func (d *delivery) resolveAttempt() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.inDoubt--
}

// isInDoubt reports whether the effect of some copy is not known.
func (d *delivery) isInDoubt() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.inDoubt > 0
}

// fail lets no further copy out, and returns the error of a call that has no answer but err.
func (d *delivery) fail(ctx context.Context, err error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.abandoned = true
	verdict := refusals.Is(err) || errors.Is(err, fencedstore.ErrInvalidArgument) || errors.Is(err, ErrCorrupt)
	switch {
	case verdict && d.inDoubt > 0:
		return d.unknown(storekit.RefusedCopy(err))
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

// observedCmd shows the result of each copy to its delivery.
type observedCmd struct {
	*redis.Cmd
	delivery *delivery
}

// SetErr implements redis.Cmder.
func (c *observedCmd) SetErr(err error) {
	c.delivery.observe(err)
	c.Cmd.SetErr(err)
}

package mysql

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/unguarded"
)

// Defaults of [Options] and [ConnectorOptions].
const (
	DefaultLockTimeout = 5 * time.Second
	DefaultIdleTimeout = 30 * time.Second
	DefaultEvictAfter  = time.Second
)

// Options configures an [SQLStore]. A nil *Options and the zero value mean the defaults.
type Options struct {
	// LockTimeout is how long a claim waits for the guarded transactions of older holders before it
	// fails with a *[BusyError]. If the context carries the fence's lease, as when a Locker calls
	// Claim, the context's deadline applies instead. Zero means DefaultLockTimeout; the minimum is
	// a millisecond.
	LockTimeout time.Duration
	// EvictAfter is how long a lock holder's claim waits for the guarded transactions of older
	// holders before it kills their connections. Zero means DefaultEvictAfter; the minimum is a
	// millisecond.
	//
	// If the context's deadline is too close for the full wait, the claim evicts early. An early
	// eviction only hits holders that claimed their fence at least EvictAfter ago.
	EvictAfter time.Duration
	// DisableEviction stops claims from killing the connections of older holders.
	DisableEviction bool
	// Logger gets a warning for each eviction, and the findings of Check. Nil means slog.Default().
	Logger *slog.Logger
	// Hooks, if not nil, is notified of evictions.
	// If Evicted is set, the store copies the struct. Otherwise you may set it before the first claim.
	Hooks *Hooks
}

// Hooks observe a store, for metrics and traces. Every field may be nil.
type Hooks struct {
	// Evicted is called after Claim has killed the connections of an older holder. ctx is the
	// claim's context.
	Evicted func(ctx context.Context, e Eviction)
}

// Eviction says that a claim ended the connections of an older holder.
type Eviction struct {
	// Fence is the new holder's fence, whose claim caused the eviction.
	Fence fencedstore.Fence
	// OlderID is the fence ID of the holder that was evicted.
	OlderID int64
	// PIDs are the connections that were ended, by their IDs in SHOW PROCESSLIST.
	PIDs []int64
}

// LogValue implements [slog.LogValuer]. The holder's secret is left out.
func (e Eviction) LogValue() slog.Value {
	return slog.GroupValue(slog.Any("fence", e.Fence), slog.Int64("older_id", e.OlderID), slog.Any("pids", e.PIDs))
}

// withDefaults returns opts with the defaults filled in, or what is wrong with them.
func (opts *Options) withDefaults() (Options, error) {
	o := *cmp.Or(opts, &Options{})
	err := cmp.Or(pkg.CheckDuration("LockTimeout", o.LockTimeout), pkg.CheckDuration("EvictAfter", o.EvictAfter))
	o.LockTimeout = cmp.Or(o.LockTimeout, DefaultLockTimeout)
	o.EvictAfter = cmp.Or(o.EvictAfter, DefaultEvictAfter)
	// The caller may reuse a filled struct, or fill an empty one later.
	if o.Hooks != nil && o.Hooks.Evicted != nil {
		o.Hooks = new(*o.Hooks)
	}
	return o, err
}

func (opts *Options) logger() *slog.Logger { return unguarded.Logger(opts.Logger) }

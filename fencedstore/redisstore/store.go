package redisstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/internal/bridge"
	"github.com/fenced-go/fenced/internal/panics"
	"github.com/fenced-go/fenced/internal/uncached"
)

func init() { uncached.Context = redis.WithoutCache }

// DefaultPrefix is the default of [Options.Prefix].
const DefaultPrefix = "fencedstore:"

// DefaultReceiptTTL is the default of [Options.ReceiptTTL].
const DefaultReceiptTTL = time.Minute

// ErrCorrupt says that a resource's mark is damaged, or was written by a later version of fenced.
var ErrCorrupt = errors.New("redisstore: unreadable mark")

// Options configure a [Store].
type Options struct {
	// Prefix is prepended to the store's own Redis keys. All holders must use the same prefix. It
	// must not contain braces, or exceed 8 KiB. The default is DefaultPrefix.
	Prefix string
	// ContinueOnError also runs the commands after a failed one, as MULTI does.
	ContinueOnError bool
	// ReceiptTTL is how long Redis saves a call's replies, in case go-redis retries the call. Zero
	// means DefaultReceiptTTL; other values must be at least a millisecond.
	//
	// A retry that arrives after the replies have expired runs no command, and fails with
	// [fencedstore.ErrUnknownOutcome].
	//
	// Replies get no TTL, and stay with the mark until the caller's next write or the next claim,
	// if:
	//   - they fit in about 60 bytes
	//   - an ACL denies SET
	//   - a Cluster is moving the hash slot
	ReceiptTTL time.Duration
	// Logger gets the warnings of [Store.Check]. Nil means [slog.Default].
	Logger *slog.Logger
}

// Store guards commands on one Redis deployment. There is nothing to close. It is safe for
// concurrent use.
type Store struct {
	client          redis.UniversalClient
	prefix          string
	continueOnError bool
	receiptTTL      time.Duration
	logger          *slog.Logger // may be nil

	slotted    atomic.Bool                  // the server has answered CROSSSLOT, so it uses hash slots
	forgetFrom atomic.Pointer[scanPosition] // where the last Forget stopped
}

// New returns a store that uses client as it is, retries included. opts may be nil.
func New(client redis.UniversalClient, opts *Options) (*Store, error) {
	opts = cmp.Or(opts, &Options{})
	s := &Store{
		client:          client,
		prefix:          cmp.Or(opts.Prefix, DefaultPrefix),
		continueOnError: opts.ContinueOnError,
		receiptTTL:      cmp.Or(opts.ReceiptTTL, DefaultReceiptTTL),
		logger:          opts.Logger,
	}
	if client == nil || reflect.ValueOf(client).IsZero() {
		return nil, pkg.Invalid("client", "is nil")
	}
	if _, ok := client.(*redis.Ring); ok {
		return nil, pkg.Invalid("client", "is a Ring, which moves keys between servers without their marks: use one server, Sentinel or a Cluster")
	}
	if err := pkg.CheckLength("Options.Prefix", s.prefix); err != nil {
		return nil, err
	}
	if strings.ContainsAny(s.prefix, "{}") {
		return nil, pkg.Invalid("Options.Prefix", "must not contain braces")
	}
	if s.receiptTTL < time.Millisecond {
		return nil, pkg.Invalid("Options.ReceiptTTL", "must be at least a millisecond")
	}
	s.prefix = strings.Clone(s.prefix)
	return s, nil
}

// errNotReturned is the error from Claim if code inside the go-redis client, such as a hook that
// calls t.Fatal, ends the goroutine with runtime.Goexit.
var errNotReturned = fmt.Errorf("redisstore: claim: the client has not returned: %w", fencedstore.ErrUnknownOutcome)

// Claim implements [fencedstore.Claimer].
func (s *Store) Claim(ctx context.Context, f fencedstore.Fence) error {
	if err := pkg.CheckCall(ctx, "claim", f); err != nil {
		return err
	}
	f = bridge.CloneFence(f) // the goroutine below can outlive this call
	d := &delivery{ctx: ctx, op: "claim", fence: f}
	done := make(chan error, 1)
	var relay panics.Relay
	// Use a goroutine so that Claim returns when ctx ends. By default, go-redis ignores ctx while
	// it waits for a reply.
	go func() {
		err := errNotReturned
		defer func() { done <- err }()
		defer relay.Catch()
		err = s.claim(ctx, d, f)
	}()
	select {
	case err := <-done:
		relay.Raise()
		return err
	case <-ctx.Done():
		return d.fail(ctx, ctx.Err())
	}
}

func (s *Store) claim(ctx context.Context, d *delivery, f fencedstore.Fence) error {
	key := s.markKey(f.Resource)
	mark := formatMark(f)
	var (
		floorKey string
		reply    any
	)
	err := s.withSlots(func(slotted bool) (err error) {
		floorKey = s.floorKey(key, slotted)
		if reply, err = claimScript.run(ctx, s.client, d, []string{key, floorKey}, []any{mark}); isMigrating(err) {
			reply, err = claimScript.run(ctx, s.client, d, []string{key}, []any{mark})
		}
		return err
	})
	stored, isMark := reply.(string)
	floor, _ := reply.([]any)
	switch {
	case err != nil:
		return d.fail(ctx, err)
	case stored == mark:
		return nil
	case isMark:
		return markRefusal(f, key, stored)
	case len(floor) == 1:
		return floorRefusal(f, floorKey, fmt.Sprint(floor[0]))
	}
	return d.fail(ctx, unexpectedReply(reply))
}

// cluster is a *redis.ClusterClient, or a type that embeds one.
type cluster interface {
	ForEachMaster(ctx context.Context, fn func(context.Context, *redis.Client) error) error
}

func (s *Store) isCluster() bool {
	_, ok := s.client.(cluster)
	return ok
}

// primary is a client for one Redis primary.
type primary struct {
	redis.Cmdable
	addr string // empty outside a Cluster
}

// primaries returns the store's servers, ordered by address.
func (s *Store) primaries(ctx context.Context) ([]primary, error) {
	c, ok := s.client.(cluster)
	if !ok {
		return []primary{{Cmdable: s.client}}, nil
	}
	var (
		mu  sync.Mutex
		all []primary
	)
	err := c.ForEachMaster(ctx, func(_ context.Context, node *redis.Client) error {
		mu.Lock()
		defer mu.Unlock()
		all = append(all, primary{node, node.Options().Addr})
		return nil
	})
	slices.SortFunc(all, func(a, b primary) int { return strings.Compare(a.addr, b.addr) })
	return all, err
}

const pkg storekit.Package = "redisstore"

package remote

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/internal/refusals"
)

// MaxClaimTime bounds a claim at an [Endpoint]. It is below the minute that proxies usually wait.
const MaxClaimTime = 50 * time.Second

// Options configure both ends of a remote claim.
type Options struct {
	// MaxID returns the highest plausible fence ID. The default is the time 24 hours from now, in
	// microseconds since 1970.
	//
	// IDs never decrease, so one huge ID could use up a resource's IDs for good. To prevent that,
	// an endpoint rejects a claim above MaxID, and a client does not believe a service that reports
	// a mark above MaxID.
	MaxID func() int64
	// Logger receives the errors of an endpoint's stores and authorizer, which are not sent to
	// the caller. The default is slog.Default.
	Logger *slog.Logger
}

func (o *Options) maxID() int64 {
	if o == nil || o.MaxID == nil {
		return time.Now().Add(24 * time.Hour).UnixMicro()
	}
	return o.MaxID()
}

// Endpoint handles clients' claim requests by claiming their fences at the service's stores. It is
// safe for concurrent use.
type Endpoint struct {
	stores []fencedstore.Claimer
	opts   Options
}

// NewEndpoint returns an Endpoint that claims at all stores. opts may be nil.
func NewEndpoint(stores []fencedstore.Claimer, opts *Options) (*Endpoint, error) {
	if len(stores) == 0 || slices.Contains(stores, nil) {
		return nil, pkg.Invalid("stores", "must have at least one store, and no nil")
	}
	return &Endpoint{stores: slices.Clone(stores), opts: *cmp.Or(opts, &Options{})}, nil
}

// Claim claims a request's fence at the endpoint's stores, if authorize returns nil. values are all
// values of the request's [FenceHeader]. ctx must end when the client gives up.
//
// Claim returns the claimed ID, which the transport must send back to the client, or an error to
// send with [EncodeError]. A nil ctx or authorize is a [fencedstore.ErrInvalidArgument].
func (e *Endpoint) Claim(ctx context.Context, values []string, authorize func(resource string) error) (int64, error) {
	if ctx == nil {
		return 0, errNilContext()
	}
	if authorize == nil {
		return 0, pkg.Invalid("authorize", "is nil")
	}
	header, err := singleValue(values)
	if err != nil {
		return 0, err
	}
	text, leased := strings.CutSuffix(header, leasedFlag)
	f, err := fencedstore.ParseFence(text)
	if err != nil {
		return 0, err
	}
	logger := cmp.Or(e.opts.Logger, slog.Default())
	if err := authorize(f.Resource); err != nil {
		logger.WarnContext(ctx, "remote claim forbidden", "fence", f, "error", err)
		return 0, ErrForbidden
	}
	if limit := e.opts.maxID(); f.ID > limit {
		return 0, &fencedstore.InvalidFenceError{Field: "ID", Reason: fmt.Sprintf("is above the ceiling %d", limit)}
	}
	ctx, cancel := context.WithTimeout(ctx, MaxClaimTime)
	defer cancel()
	if leased {
		// The caller keeps renewing its lock while it waits, so treat the lease as valid until the
		// request ends.
		ctx = storekit.LeaseUntilDone(ctx, f)
	}
	if err = storekit.ClaimAll(ctx, e.stores, f); err == nil {
		return f.ID, nil
	}
	if refusals.Is(err) {
		return 0, err
	}
	logger.ErrorContext(ctx, "remote claim failed", "fence", f, "error", err)
	return 0, &fencedstore.UnknownOutcomeError{Op: "claim", Fence: f, Err: err}
}

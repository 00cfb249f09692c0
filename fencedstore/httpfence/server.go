package httpfence

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

const (
	claimedHeader = "Fence-Claimed" // the ID that was claimed
	timeoutHeader = "Fence-Timeout" // how long the claimer waits, in milliseconds

	// badTimeoutMessage must not change: [Claimer.Check] recognizes a claim handler of any release
	// by it.
	badTimeoutMessage = timeoutHeader + " must be a positive number of milliseconds"
)

// Require runs next with the request's fences in its context. resource returns the name of what the
// request changes, and [fencedstore.FromContext] then returns the fence for that name. If the
// request lacks that fence, Require answers 428. If its header is malformed, ambiguous or
// oversized, Require answers 400. In both cases next does not run.
//
// If the resource depends on the body, pass a nil resource and call [remote.For] in next.
//
// The response acknowledges the fences. That shows that next had them, not that it used a guarded
// store.
//
// # Late errors
//
// A handler may write its response and then fail to commit. So next gets a wrapped writer, which
// holds back the last output until next flushes or returns. The effect of [WriteError] depends on
// what next has done before:
//
//   - After up to 4 KiB, the caller gets the error in place of the response.
//   - After more, the caller gets an ErrUnknownOutcome, from the request or from the body. At least
//     the last 512 bytes are missing, so a decoder fails too.
//   - After a flush the error is the same, but all that was flushed arrives. So callers must read a
//     streamed body to its end. A body that was flushed up to its Content-Length cannot be taken
//     back.
//
// next must write to that writer, and call WriteError before Require returns. In chi, Require is an
// ordinary middleware. With gin and echo, let a ServeMux send the writing routes through Require to
// the router: gin's middleware keeps the outer writer, and echo handles errors after all middleware.
//
// The writer does not use sendfile, and does not close the connection at the limit of a
// http.MaxBytesReader. Put http.MaxBytesHandler around Require for that.
func Require(resource func(*http.Request) string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, err := remote.NewContext(r.Context(), r.Header[remote.FenceHeader])
		ack := remote.Ack(ctx)
		if err == nil && resource != nil {
			ctx, err = remote.For(ctx, resource(r))
		}
		if err != nil {
			WriteError(w, err)
			return
		}
		w.Header().Set(remote.AckHeader, ack)
		(&response{ResponseWriter: w}).serve(next, r.WithContext(ctx))
	})
}

var statusOf = map[remote.Reason]int{
	remote.Stale:          http.StatusPreconditionFailed,
	remote.Reused:         http.StatusPreconditionFailed,
	remote.NotClaimed:     http.StatusPreconditionFailed,
	remote.NoFence:        http.StatusPreconditionRequired,
	remote.InvalidFence:   http.StatusBadRequest,
	remote.Forbidden:      http.StatusForbidden,
	remote.UnknownOutcome: http.StatusServiceUnavailable,
}

// WriteError answers with err if it is a refusal, an unknown outcome, or a missing or invalid
// fence, and reports whether it did. For nil and for other errors it writes nothing.
//
// Behind [Require], the error replaces what the handler has written so far. If that was already
// sent, the response is aborted when the handler returns. Elsewhere, call WriteError first.
func WriteError(w http.ResponseWriter, err error) bool {
	reason, header := remote.EncodeError(err)
	if reason == "" {
		return false
	}
	w.Header().Set(remote.ErrorHeader, header)
	w.Header().Set(remote.ProcessHeader, remote.ProcessID())
	w.Header().Set("Cache-Control", "no-store")
	http.Error(w, "fence: "+string(reason), statusOf[reason])
	return true
}

// NewClaimHandler returns the endpoint at which a [Claimer] claims fences at all stores.
// authorize is required, because a claim shuts out the resource's current holder. Any error from
// it is answered with 403. opts may be nil. Mount it outside [Require].
func NewClaimHandler(stores []fencedstore.Claimer, opts *remote.Options, authorize func(r *http.Request, resource string) error) (http.Handler, error) {
	if authorize == nil {
		return nil, pkg.Invalid("authorize", "is nil")
	}
	endpoint, err := remote.NewEndpoint(stores, opts)
	if err != nil {
		return nil, err
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost {
			w.Header().Set("Allow", http.MethodPost)
			http.Error(w, "a claim is a POST", http.StatusMethodNotAllowed)
			return
		}
		timeout, ok := claimTimeout(r.Header.Get(timeoutHeader))
		if !ok {
			http.Error(w, badTimeoutMessage, http.StatusBadRequest)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), timeout)
		defer cancel()
		id, err := endpoint.Claim(ctx, r.Header[remote.FenceHeader], func(resource string) error { return authorize(r, resource) })
		if err != nil {
			WriteError(w, err)
			return
		}
		w.Header().Set(claimedHeader, strconv.FormatInt(id, 10))
		w.WriteHeader(http.StatusNoContent)
	}), nil
}

func claimTimeout(header string) (time.Duration, bool) {
	if header == "" {
		return remote.MaxClaimTime, true
	}
	ms, err := strconv.ParseInt(header, 10, 64)
	return time.Duration(min(ms, remote.MaxClaimTime.Milliseconds())) * time.Millisecond, err == nil && ms > 0
}

const pkg storekit.Package = "httpfence"

package httpfence

import (
	"errors"
	"net/http"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

// is307Or308 reports whether resp is a redirect that preserves the method and body.
func is307Or308(resp *http.Response) bool {
	return resp.StatusCode == http.StatusTemporaryRedirect || resp.StatusCode == http.StatusPermanentRedirect
}

// followsWriteRedirect walks back through the redirect responses that led to req. It calls matches
// on each response to a fenced write, and reports whether any call returned true.
func followsWriteRedirect(req *http.Request, matches func(*http.Response) bool) bool {
	for resp := req.Response; resp != nil && resp.Request != nil; resp = resp.Request.Response {
		if isWrite(resp.Request) && resp.Request.Header.Get(remote.FenceHeader) != "" && matches(resp) {
			return true
		}
	}
	return false
}

// mayFollowAppliedWrite reports whether a server may have applied a fenced write before it
// redirected the client to req, as with a POST that is answered with 303.
func mayFollowAppliedWrite(req *http.Request) bool {
	// A 307 or 308 normally means that nothing was written. But if it has AckHeader, it came from a
	// handler behind Require, which may have written first.
	return followsWriteRedirect(req, func(resp *http.Response) bool { return !is307Or308(resp) || resp.Header.Get(remote.AckHeader) != "" })
}

// unknownAfterRedirect returns the ErrUnknownOutcome for a write that was redirected to req, after
// req has failed with err.
func unknownAfterRedirect(req *http.Request, err error) error {
	if errors.Is(err, fencedstore.ErrUnknownOutcome) {
		return err
	}
	if reason, _ := remote.EncodeError(err); reason != "" {
		// Keep only the refusal's message. If the error still matched ErrStale, say, the caller
		// would conclude that nothing was written.
		err = errors.New("it was redirected, and the next request was refused: " + err.Error())
	}
	f, _ := fencedstore.FromContext(req.Context())
	return &fencedstore.UnknownOutcomeError{Op: "request", Fence: f, Err: err}
}

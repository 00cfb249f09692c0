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

// followsWriteRedirect reports whether the redirects that led to req include a response to a fenced
// write for which matches returns true.
func followsWriteRedirect(req *http.Request, matches func(*http.Response) bool) bool {
	for resp := req.Response; resp != nil && resp.Request != nil; resp = resp.Request.Response {
		if isWrite(resp.Request) && resp.Request.Header.Get(remote.FenceHeader) != "" && matches(resp) {
			return true
		}
	}
	return false
}

// mayFollowAppliedWrite reports whether req follows the redirect of a fenced write that the server
// may already have applied. We can rule that out only for a 307 or 308 without AckHeader: such a
// response did not come from a handler behind [Require].
func mayFollowAppliedWrite(req *http.Request) bool {
	return followsWriteRedirect(req, func(resp *http.Response) bool { return !is307Or308(resp) || resp.Header.Get(remote.AckHeader) != "" })
}

// unknownAfterRedirect returns an unknown outcome for a write that was redirected to req, which
// failed with err. If err is a refusal, only its message is kept, so that errors.Is does not
// suggest that the write itself was refused.
func unknownAfterRedirect(req *http.Request, err error) error {
	if errors.Is(err, fencedstore.ErrUnknownOutcome) {
		return err
	}
	if reason, _ := remote.EncodeError(err); reason != "" {
		err = errors.New("it was redirected, and the next request was refused: " + err.Error())
	}
	f, _ := fencedstore.FromContext(req.Context())
	return &fencedstore.UnknownOutcomeError{Op: "request", Fence: f, Err: err}
}

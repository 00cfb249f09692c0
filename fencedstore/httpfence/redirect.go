package httpfence

import (
	"errors"
	"net/http"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

// is307Or308 reports whether resp asks for the same request at another place.
func is307Or308(resp *http.Response) bool {
	return resp.StatusCode == http.StatusTemporaryRedirect || resp.StatusCode == http.StatusPermanentRedirect
}

// followsWriteRedirect reports whether a redirect that led to req answered a write with fences, and matches.
func followsWriteRedirect(req *http.Request, matches func(*http.Response) bool) bool {
	for resp := req.Response; resp != nil && resp.Request != nil; resp = resp.Request.Response {
		if isWrite(resp.Request) && resp.Request.Header.Get(remote.FenceHeader) != "" && matches(resp) {
			return true
		}
	}
	return false
}

// mayFollowAppliedWrite reports whether a request that was redirected to req may have been applied. Only
// a move that did not come from behind [Require] says that it was not.
func mayFollowAppliedWrite(req *http.Request) bool {
	return followsWriteRedirect(req, func(resp *http.Response) bool { return !is307Or308(resp) || resp.Header.Get(remote.AckHeader) != "" })
}

// unknownAfterRedirect is the result of a write whose redirect failed with err. A verdict on the
// later request is kept as text, so that it does not pass for one on the write.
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

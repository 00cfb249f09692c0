package httpfence

import (
	"cmp"
	"math"
	"net/http"
	"net/url"
	"time"

	"github.com/fenced-go/fenced/fencedstore/remote"
)

// errorHeader returns the error that [WriteError] has put in the header map, if any. WriteError
// cannot notify r directly, because middleware may have wrapped r in another writer.
func (r *response) errorHeader() string { return r.Header().Get(remote.ErrorHeader) }

// handleLateError checks whether the handler has called WriteError or http.Error after starting its
// response. If so, it replaces the response with the error, or aborts a partly sent response.
func (r *response) handleLateError() {
	switch {
	case !r.isWatched():
	case r.errorHeader() == "":
		if r.hasHTTPErrorHeaders() {
			r.retractSuccess(http.StatusInternalServerError)
		}
	case r.state == sent:
		r.abort()
	default:
		r.state = replaced
		facts, _ := url.ParseQuery(r.errorHeader())
		r.Header().Del("Content-Length")
		// Send no body, because middleware may already have set a Content-Encoding.
		r.ResponseWriter.WriteHeader(cmp.Or(statusOf[remote.Reason(facts.Get("reason"))], http.StatusServiceUnavailable))
	}
}

const typeOptions = "X-Content-Type-Options"

// hasHTTPErrorHeaders reports whether the handler has set the two headers that http.Error documents,
// after its status. They are the only trace of that call if a router's writer drops the second status,
// as those of gin, echo and chi do.
func (r *response) hasHTTPErrorHeaders() bool {
	values := r.Header()[typeOptions]
	// Security middleware sets the same value on every response, but Header.Set makes a new slice.
	isSetLate := len(values) > 0 && &values[0] != r.earlyTypeOptions
	return isSetLate && values[0] == "nosniff" && r.Header().Get("Content-Type") == "text/plain; charset=utf-8"
}

// noteTypeOptions records that the header's present value does not come from a late http.Error.
func (r *response) noteTypeOptions() {
	if values := r.Header()[typeOptions]; len(values) > 0 {
		r.earlyTypeOptions = &values[0]
	}
}

// retractSuccess handles a failure that follows the success status of a write, such as a failed commit.
// The handler may have written before it failed, so the client must get an unknown outcome.
func (r *response) retractSuccess(status int) {
	if !isWrite(r.req) || r.status >= http.StatusBadRequest || status < http.StatusBadRequest {
		return
	}
	switch r.state {
	case sent:
		r.abort()
	case buffering:
		r.status = http.StatusInternalServerError
		if leavesOutcomeOpen(status) {
			r.status = status
		}
		// The body stays, because middleware may have begun to compress it. The error's text follows it.
		r.header.Del("Content-Length")
		r.room = math.MaxInt64
	default:
	}
}

// abort cuts a partly sent response short, with an expired write deadline. The ErrAbortHandler panic in
// serve is not enough: serve may already have returned, or middleware may recover.
func (r *response) abort() {
	r.state = broken
	_ = http.NewResponseController(r.ResponseWriter).SetWriteDeadline(time.Unix(1, 0))
}

package s3compat

import (
	"errors"
	"net"
	"net/http"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws/retry"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

// answer is what the reply to a conditional write allows to conclude.
type answer int

const (
	done      answer = iota // it took effect
	lost                    // it did not: the condition did not hold
	again                   // it did not, and may be sent again as it is
	refused                 // it did not, and will not
	ambiguous               // it may have, or may still
)

// classify reads the reply to one attempt at a conditional write.
func classify(err error) answer {
	if err == nil {
		return done
	}
	if unsent(err) {
		if retryable(err) {
			return again
		}
		return refused
	}
	status, code := statusOf(err)
	switch {
	case status == http.StatusPreconditionFailed, isAbsent(err):
		return lost
	case status == http.StatusNotFound:
		if code == "NoSuchBucket" {
			return refused
		}
		return ambiguous // of something before the store
	case status == http.StatusConflict:
		if conflicts[code] {
			return again
		}
		return refused
	case status == http.StatusTemporaryRedirect, status == http.StatusTooManyRequests:
		return again
	case code == "RequestTimeTooSkewed": // the SDK signs with the store's time from now on
		return again
	case status < http.StatusInternalServerError && (damaged[code] || throttling(code)):
		return again
	case interrupted(status, code):
		return ambiguous
	case status == http.StatusNotImplemented:
		return refused
	case 300 <= status && status < 500:
		return refused
	}
	return ambiguous
}

// statusClientClosed is how MinIO and nginx say that they lost sight of the client.
const statusClientClosed = 499

// interrupted reports whether the store stopped waiting for the client, at an unknown point.
func interrupted(status int, code string) bool {
	return status == http.StatusRequestTimeout || status == statusClientClosed || code == "RequestTimeout" || code == "ClientDisconnect"
}

// overloaded reports whether an answer asks for patience. R2, for one, takes one write of a
// key a second.
func overloaded(status int, code string) bool {
	if status >= http.StatusInternalServerError {
		return status != http.StatusInsufficientStorage
	}
	return status == http.StatusTooManyRequests || conflicts[code] || throttling(code) || interrupted(status, code)
}

// throttling reports whether code is that of a rate limit. S3 passes on those of KMS as a 400.
func throttling(code string) bool {
	_, ok := retry.DefaultThrottleErrorCodes[strings.TrimPrefix(code, "KMS.")]
	return ok
}

// damaged are the codes of a body that did not arrive as it was sent.
var damaged = map[string]bool{
	"BadDigest":                 true,
	"IncompleteBody":            true,
	"XAmzContentSHA256Mismatch": true,
}

// conflicts are the codes of a 409 that says "another conditional operation
// was at work", after which nothing has happened and the same may be tried
// again. Other 409s are about the bucket.
var conflicts = map[string]bool{
	"ConditionalRequestConflict": true,
	"OperationAborted":           true,
	"ConcurrentModification":     true,
}

// statusOf returns the answer of the store itself, 0 if there is none. err may also
// contain that of another service, from which credentials come.
func statusOf(err error) (status int, code string) {
	answer, ok := errors.AsType[s3.ResponseError](err)
	if !ok {
		return 0, ""
	}
	if api, ok := errors.AsType[smithy.APIError](answer); ok {
		code = api.ErrorCode()
	}
	if resp, ok := errors.AsType[*smithyhttp.ResponseError](answer); ok && resp.Response != nil {
		status = resp.HTTPStatusCode()
	}
	return status, code
}

// unsent reports whether err comes from before the request was sent.
func unsent(err error) bool {
	if _, repeated := errors.AsType[*repeatedError](err); repeated {
		return false
	}
	_, ok := errors.AsType[*unsentError](err)
	return ok || dialing(err) || malformed(err)
}

// retryable reports whether what was not sent may be sent a moment later: connections
// and credentials come back.
func retryable(err error) bool { return dialing(err) || !malformed(err) }

// dialing reports whether there was no connection.
func dialing(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}

// malformed reports whether no request could be made of the arguments.
func malformed(err error) bool {
	if _, ok := errors.AsType[*v4.SigningError](err); ok {
		return true
	}
	if _, ok := errors.AsType[*smithy.SerializationError](err); ok {
		return true
	}
	_, ok := errors.AsType[*smithy.InvalidParamsError](err)
	return ok
}

// isAbsent reports whether an object or a multipart upload does not exist, by the store's
// own error code. A 404 without that code comes from a proxy before the store; the SDK
// gives it the code NotFound.
func isAbsent(err error) bool {
	status, code := statusOf(err)
	return status == http.StatusNotFound && (code == "NoSuchKey" || code == "NoSuchUpload")
}

// isAbsentHead is isAbsent for an answer to HEAD, which has no body and so no code.
func isAbsentHead(err error) bool {
	status, code := statusOf(err)
	return isAbsent(err) || status == http.StatusNotFound && code == "NotFound"
}

// unsupported turns a refusal of the condition itself into ours.
func unsupported(err error) error {
	if status, code := statusOf(err); status == http.StatusNotImplemented || code == "NotImplemented" {
		return errors.Join(ErrConditionsUnsupported, err)
	}
	return err
}

func denied(err error) bool {
	_, code := statusOf(err)
	return code == "AccessDenied"
}

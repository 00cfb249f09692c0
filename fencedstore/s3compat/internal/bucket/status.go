package bucket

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

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3err"
)

// Outcome says whether a write took effect, as far as its reply shows.
type Outcome int

// The outcomes of one request.
const (
	Done      Outcome = iota // the write took effect
	Lost                     // no effect: the write's condition failed
	Again                    // no effect, and the same request can be retried
	Refused                  // no effect, and a retry would not help
	Ambiguous                // the write may have taken effect, or still may
)

// Classify returns the outcome of one attempt at a conditional write.
func Classify(err error) Outcome {
	if err == nil {
		return Done
	}
	if isUnsent(err) {
		if maySendLater(err) {
			return Again
		}
		return Refused
	}
	status, code := Status(err)
	switch {
	case IsTransient(err):
		return Again
	case conditionFailed(status, code), IsAbsent(err):
		return Lost
	case status == http.StatusNotFound:
		if code == "NoSuchBucket" {
			return Refused
		}
		return Ambiguous // a 404 from a proxy, not from the store
	case status == http.StatusConflict:
		if conflictCodes[code] {
			return Again
		}
		return Refused
	case status == http.StatusTemporaryRedirect, status == http.StatusTooManyRequests:
		return Again
	case code == "RequestTimeTooSkewed": // the SDK signs with the store's time from now on
		return Again
	case status < http.StatusInternalServerError && (damagedBodyCodes[code] || isThrottling(code)):
		return Again
	case isInterrupted(status, code):
		return Ambiguous
	case status == http.StatusNotImplemented:
		return Refused
	case 300 <= status && status < 500:
		return Refused
	}
	return Ambiguous
}

// conditionFailed reports whether a response means 412 Precondition Failed. Some stores answer 304
// instead, or send the error code in the body of a 200.
func conditionFailed(status int, code string) bool {
	return status == http.StatusPreconditionFailed || status == http.StatusNotModified || code == "PreconditionFailed"
}

// statusClientClosed is the status with which MinIO and nginx report that the client has
// disconnected.
const statusClientClosed = 499

// isInterrupted reports whether the store gave up on a request because the client was too slow or
// disconnected. The write may still have taken effect.
func isInterrupted(status int, code string) bool {
	return status == http.StatusRequestTimeout || status == statusClientClosed || code == "RequestTimeout" || code == "ClientDisconnect"
}

// isOverloaded reports whether a response means that the client should back off and retry. Even
// light traffic can be throttled: Cloudflare R2 allows one write per key per second.
func isOverloaded(status int, code string) bool {
	if status >= http.StatusInternalServerError {
		return status != http.StatusInsufficientStorage
	}
	return status == http.StatusTooManyRequests || conflictCodes[code] || isThrottling(code) || isInterrupted(status, code)
}

// isThrottling reports whether code means a rate limit. S3 forwards the rate limits of KMS as a
// 400.
func isThrottling(code string) bool {
	_, ok := retry.DefaultThrottleErrorCodes[strings.TrimPrefix(code, "KMS.")]
	return ok
}

// damagedBodyCodes are the S3 error codes for a request body that was damaged in transit.
var damagedBodyCodes = map[string]bool{
	"BadDigest":                 true,
	"IncompleteBody":            true,
	"XAmzContentSHA256Mismatch": true,
}

// conflictCodes are the codes of a 409 caused by a concurrent conditional operation. The request
// had no effect, and can be retried. Other 409s are about the bucket.
var conflictCodes = map[string]bool{
	"ConditionalRequestConflict": true,
	"OperationAborted":           true,
	"ConcurrentModification":     true,
}

// Status returns the HTTP status and error code of the store's response in err, or 0 and "" if
// there is none. It ignores responses of other services, such as a credentials provider.
func Status(err error) (status int, code string) {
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

// isUnsent reports whether err comes from before the request was sent.
func isUnsent(err error) bool {
	if _, repeated := errors.AsType[*repeatedError](err); repeated {
		return false
	}
	_, ok := errors.AsType[*unsentError](err)
	return ok || isDialError(err) || isMalformed(err)
}

// maySendLater reports whether a request that was never sent is worth a retry. A failure to connect
// or to get credentials can be temporary; a malformed request is not.
func maySendLater(err error) bool { return isDialError(err) || !isMalformed(err) }

func isDialError(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}

// isMalformed reports whether the SDK failed to validate, serialize or sign the request.
func isMalformed(err error) bool {
	if _, ok := errors.AsType[*v4.SigningError](err); ok {
		return true
	}
	if _, ok := errors.AsType[*smithy.SerializationError](err); ok {
		return true
	}
	_, ok := errors.AsType[*smithy.InvalidParamsError](err)
	return ok
}

// IsAbsent reports whether the store has answered that an object or a multipart upload does not
// exist. A bare 404, for which the SDK reports the code NotFound, does not count: it comes from a
// proxy in front of the store.
func IsAbsent(err error) bool {
	status, code := Status(err)
	return status == http.StatusNotFound && (code == "NoSuchKey" || code == "NoSuchUpload")
}

// IsAbsentHead reports whether a HEAD found no object. Unlike IsAbsent, it accepts a bare 404,
// because a response to HEAD has no body and so no error code.
func IsAbsentHead(err error) bool {
	status, code := Status(err)
	return IsAbsent(err) || (status == http.StatusNotFound && code == "NotFound")
}

// AsUnsupported adds [s3err.ErrConditionsUnsupported] to the error of a conditional write if the
// store answered "not implemented".
func AsUnsupported(err error) error {
	if status, code := Status(err); status == http.StatusNotImplemented || code == "NotImplemented" {
		return errors.Join(s3err.ErrConditionsUnsupported, err)
	}
	return err
}

// IsDenied reports whether a permission is missing.
func IsDenied(err error) bool {
	_, code := Status(err)
	return code == "AccessDenied"
}

// IsDamaged reports whether a body did not match its digest.
func IsDamaged(err error) bool {
	_, code := Status(err)
	return code == "XAmzContentSHA256Mismatch" || code == "BadDigest"
}

// IsUploadGone reports whether a multipart upload, or a part of it, has vanished.
func IsUploadGone(err error) bool {
	_, code := Status(err)
	return code == "NoSuchUpload" || code == "InvalidPart"
}

// IsConflict reports whether a request failed because of a concurrent conditional write.
func IsConflict(err error) bool {
	_, code := Status(err)
	return conflictCodes[code]
}

// AsMissing wraps err in a [s3err.MissingError] if err says that the object does not exist. name is
// the name by which a register refers to the object.
func AsMissing(name string, err error) error {
	if IsAbsent(err) {
		return &s3err.MissingError{Name: name, Err: err}
	}
	return err
}

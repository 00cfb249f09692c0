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

// Outcome is what the reply to a write allows to conclude.
type Outcome int

// The outcomes of one request.
const (
	Done      Outcome = iota // it took effect
	Lost                     // it did not: the condition did not hold
	Again                    // it did not, and may be sent again as it is
	Refused                  // it did not, and will not
	Ambiguous                // it may have, or may still
)

// Classify reads the reply to one attempt at a conditional write.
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
		return Ambiguous // of something before the store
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

// conditionFailed knows the ways to say 412. A code under another status was in the body of a 200.
func conditionFailed(status int, code string) bool {
	return status == http.StatusPreconditionFailed || status == http.StatusNotModified || code == "PreconditionFailed"
}

// statusClientClosed is how MinIO and nginx say that they lost sight of the client.
const statusClientClosed = 499

// isInterrupted reports whether the store stopped waiting for the client, at an unknown point.
func isInterrupted(status int, code string) bool {
	return status == http.StatusRequestTimeout || status == statusClientClosed || code == "RequestTimeout" || code == "ClientDisconnect"
}

// isOverloaded reports whether an answer asks for patience. R2, for one, takes one write of a
// key a second.
func isOverloaded(status int, code string) bool {
	if status >= http.StatusInternalServerError {
		return status != http.StatusInsufficientStorage
	}
	return status == http.StatusTooManyRequests || conflictCodes[code] || isThrottling(code) || isInterrupted(status, code)
}

// isThrottling reports whether code is that of a rate limit. S3 passes on those of KMS as a 400.
func isThrottling(code string) bool {
	_, ok := retry.DefaultThrottleErrorCodes[strings.TrimPrefix(code, "KMS.")]
	return ok
}

// damagedBodyCodes are the codes of a body that did not arrive as it was sent.
var damagedBodyCodes = map[string]bool{
	"BadDigest":                 true,
	"IncompleteBody":            true,
	"XAmzContentSHA256Mismatch": true,
}

// conflictCodes are the codes of a 409 that says "another conditional operation
// was at work", after which nothing has happened and the same may be tried
// again. Other 409s are about the bucket.
var conflictCodes = map[string]bool{
	"ConditionalRequestConflict": true,
	"OperationAborted":           true,
	"ConcurrentModification":     true,
}

// Status returns the answer of the store itself, 0 if there is none. err may also
// contain that of another service, from which credentials come.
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

// maySendLater reports whether what was not sent may be sent a moment later: connections
// and credentials come back.
func maySendLater(err error) bool { return isDialError(err) || !isMalformed(err) }

// isDialError reports whether there was no connection.
func isDialError(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}

// isMalformed reports whether no request could be made of the arguments.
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

// IsAbsent reports whether an object or a multipart upload does not exist, by the store's
// own error code. A 404 without that code comes from a proxy before the store; the SDK
// gives it the code NotFound.
func IsAbsent(err error) bool {
	status, code := Status(err)
	return status == http.StatusNotFound && (code == "NoSuchKey" || code == "NoSuchUpload")
}

// IsAbsentHead is IsAbsent for an answer to HEAD, which has no body and so no code.
func IsAbsentHead(err error) bool {
	status, code := Status(err)
	return IsAbsent(err) || (status == http.StatusNotFound && code == "NotFound")
}

// AsUnsupported turns a refusal of the condition itself into ours.
func AsUnsupported(err error) error {
	if status, code := Status(err); status == http.StatusNotImplemented || code == "NotImplemented" {
		return errors.Join(s3err.ErrConditionsUnsupported, err)
	}
	return err
}

// IsDenied reports whether a right is missing.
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

// IsConflict reports whether another conditional write was at work.
func IsConflict(err error) bool {
	_, code := Status(err)
	return conflictCodes[code]
}

// AsMissing is the error of reading the object name, to which a register refers.
func AsMissing(name string, err error) error {
	if IsAbsent(err) {
		return &s3err.MissingError{Name: name, Err: err}
	}
	return err
}

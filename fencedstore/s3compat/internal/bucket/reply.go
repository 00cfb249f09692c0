package bucket

import (
	"bytes"
	"context"
	"encoding/xml"
	"errors"
	"io"
	"net/http"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	smithyxml "github.com/aws/smithy-go/encoding/xml"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

// maxPreamble limits how far checkBody reads to find the XML root. A store may first send white
// space to keep the connection alive.
const maxPreamble = 64 << 10

// findErrorIn200 is an SDK option that turns an HTTP 200 with an error body into a 500. For most
// operations the SDK overlooks the error, and would report a failed write as done, or a failed
// listing as empty.
func findErrorIn200(o *s3.Options) {
	o.APIOptions = append(o.APIOptions, func(stack *middleware.Stack) error {
		return stack.Deserialize.Add(middleware.DeserializeMiddlewareFunc("fenced:ErrorIn200", checkBody), middleware.After)
	})
}

// storeErrorHeader marks an HTTP 200 or 507 whose body is an S3 error. checkBody adds it.
//
// We need the header to tell the store's own 507 (out of space) from a proxy's 507. The SDK may
// report the same error code for both.
const storeErrorHeader = "Fenced-Store-Error"

// hasStoreError reports whether err comes from a 200 or 507 whose body is an S3 error.
func hasStoreError(err error) bool {
	answer, ok := errors.AsType[*smithyhttp.ResponseError](err)
	return ok && answer.Response != nil && answer.Response.Header.Get(storeErrorHeader) != ""
}

func checkBody(ctx context.Context, in middleware.DeserializeInput, next middleware.DeserializeHandler) (middleware.DeserializeOutput, middleware.Metadata, error) {
	out, meta, err := next.HandleDeserialize(ctx, in)
	resp, ok := out.RawResponse.(*smithyhttp.Response)
	if err != nil || !ok || resp.Body == http.NoBody {
		return out, meta, err
	}
	if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusInsufficientStorage {
		return out, meta, nil
	}
	var read bytes.Buffer
	root, _ := smithyxml.FetchRootElement(xml.NewDecoder(io.TeeReader(io.LimitReader(resp.Body, maxPreamble), &read)))
	if root.Name.Local == "Error" {
		resp.Header.Set(storeErrorHeader, "true")
		if resp.StatusCode == http.StatusOK {
			resp.StatusCode = http.StatusInternalServerError
		}
	}
	resp.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(&read, resp.Body), resp.Body}
	return out, meta, nil
}

// transientError is a refusal whose cause may be temporary, such as an expired token or a full
// disk. The request had no effect, and is worth a few more tries.
type transientError struct{ err error }

func (e *transientError) Error() string { return e.err.Error() }

func (e *transientError) Unwrap() error { return e.err }

// IsTransient reports whether err is a refusal that may be temporary, such as an expired token.
// Such a request gets at most [MaxTries] tries.
func IsTransient(err error) bool {
	_, ok := errors.AsType[*transientError](err)
	return ok
}

// tokenExpired reports whether a request failed because its credentials have expired. HEAD
// responses carry no error code, so for HEAD it assumes that any 400 means expiry.
func tokenExpired(err error, head bool) bool {
	status, code := Status(err)
	return code == "ExpiredToken" || code == "TokenRefreshRequired" || (head && status == http.StatusBadRequest)
}

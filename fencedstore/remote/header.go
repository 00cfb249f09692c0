package remote

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/fenced-go/fenced/fencedstore"
)

// The names of the HTTP headers. gRPC metadata uses them in lower case.
const (
	// FenceHeader carries the fences of a request. Its value is a secret.
	FenceHeader = "Fence"
	// ErrorHeader carries the result of [EncodeError] in a response.
	ErrorHeader = "Fence-Error"
)

// MaxHeader is the longest value of [FenceHeader], in bytes. It fits nginx's default limit.
const MaxHeader = 8000

const (
	outerFlag  = ";outer"  // of an enclosing lock, which may not have claimed at this service
	leasedFlag = ";leased" // the claimer holds the lock, so older holders may be evicted
)

func invalidHeader(reason string) error {
	return &fencedstore.InvalidFenceError{Field: "text", Reason: reason}
}

func tooLong(n int) error {
	return invalidHeader(fmt.Sprintf("of all fences has %d bytes, at most %d are allowed", n, MaxHeader))
}

// single returns the one value of FenceHeader.
func single(values []string) (string, error) {
	switch {
	case len(values) > 1:
		return "", invalidHeader("is sent in more than one header")
	case len(values) == 0 || values[0] == "":
		return "", &missingError{}
	case len(values[0]) > MaxHeader:
		return "", tooLong(len(values[0]))
	}
	return values[0], nil
}

// NewContext returns a child of ctx with the fences of a request. values are all values of its
// [FenceHeader]. The error is a [fencedstore.ErrNoFence] or a [fencedstore.ErrInvalidFence].
func NewContext(ctx context.Context, values []string) (context.Context, error) {
	header, err := single(values)
	if err != nil {
		return nil, err
	}
	var inner, outer []fencedstore.Tenure
	seen := make(map[string]bool)
	for item := range strings.SplitSeq(header, ",") {
		text, isOuter := strings.CutSuffix(strings.Trim(item, " \t"), outerFlag)
		f, err := fencedstore.ParseFence(text)
		if err != nil {
			return nil, err
		}
		if seen[f.Resource] {
			return nil, invalidHeader("has two fences for one resource")
		}
		seen[f.Resource] = true
		if isOuter {
			outer = append(outer, fencedstore.Tenure{Fence: f})
		} else {
			inner = append(inner, fencedstore.Tenure{Fence: f})
		}
	}
	if len(inner) == 0 {
		return nil, invalidHeader("has only outer fences")
	}
	return fencedstore.WithTenures(fencedstore.WithTenures(ctx, outer...), inner...), nil
}

// For returns a child of ctx in which the fence for resource is the one that
// [fencedstore.FromContext] returns. The other fences stay. If the caller sent none for that
// resource, the error is a [fencedstore.ErrNoFence].
//
// A handler calls For with the resource that it is about to change. Otherwise a valid fence for
// any other resource would pass the store's check.
func For(ctx context.Context, resource string) (context.Context, error) {
	if f, err := fencedstore.FromContext(ctx); err == nil && f.Resource == resource {
		return ctx, nil
	}
	isWanted := func(t fencedstore.Tenure) bool { return t.Fence.Resource == resource }
	inner, outer := fencedstore.Tenures(ctx)
	all := slices.Concat(inner, outer)
	i := slices.IndexFunc(all, isWanted)
	if i < 0 {
		return nil, &missingError{resource: resource}
	}
	return fencedstore.WithTenures(ctx, append(slices.DeleteFunc(inner, isWanted), all[i])...), nil
}

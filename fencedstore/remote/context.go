package remote

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/spent"
)

// NewContext parses values, a request's [FenceHeader] lines, and returns a child of ctx that
// carries the fences. The error is a [fencedstore.ErrNoFence] or a [fencedstore.ErrInvalidFence].
func NewContext(ctx context.Context, values []string) (context.Context, error) {
	if ctx == nil {
		return nil, errNilContext()
	}
	header, err := join(values)
	if err != nil {
		return nil, err
	}
	if header == Withheld {
		if inner, _ := fencedstore.Tenures(ctx); len(inner) > 0 && spent.InRequest(ctx) {
			return ctx, nil // the middleware is nested, and its outer layer has read the header
		}
		return nil, invalidHeader("was copied by a gateway, which must pass fences on through httpfence.Transport or grpcfence.DialOptions")
	}
	var inner, outer []fencedstore.Tenure
	seen := make(map[string]bool)
	for item := range strings.SplitSeq(header, ",") {
		text, isOuter := strings.CutSuffix(strings.Trim(item, " \t"), outerFlag)
		if strings.HasSuffix(text, leasedFlag) {
			return nil, invalidHeader("is that of a claim: serve claims outside the middleware that requires fences")
		}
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

// Ack returns the value of [AckHeader] for a context from [NewContext]: the ID of the fence listed
// last in the request's header. It is empty if ctx has no fence.
func Ack(ctx context.Context) string {
	f, err := fencedstore.FromContext(ctx)
	if err != nil {
		return ""
	}
	return ack(f)
}

func ack(f fencedstore.Fence) string { return strconv.FormatInt(f.ID, 10) }

// For selects the fence for resource among the fences in ctx. A handler calls For with the resource
// that it is about to change. Without For, a caller could change account A with a valid fence for
// account B.
//
// For returns a child of ctx on which [fencedstore.FromContext] returns the selected fence. The
// other fences stay in the context. If the caller sent no fence for resource, the error is a
// [fencedstore.ErrNoFence].
func For(ctx context.Context, resource string) (context.Context, error) {
	if ctx == nil {
		return nil, errNilContext()
	}
	isWanted := func(t fencedstore.Tenure) bool { return t.Fence.Resource == resource }
	inner, outer := fencedstore.Tenures(ctx) // FromContext would count the fence as taken
	if len(inner) > 0 && isWanted(inner[len(inner)-1]) {
		return ctx, nil
	}
	all := slices.Concat(inner, outer)
	i := slices.IndexFunc(all, isWanted)
	if i < 0 {
		return nil, &missingError{resource: resource}
	}
	return fencedstore.WithTenures(ctx, append(slices.DeleteFunc(inner, isWanted), all[i])...), nil
}

// Only lets a caller that holds many locks, as in DoMany, send just the fences that a request
// needs. It returns a child of ctx with the fences for the given resources, plus those of any
// enclosing locks. If ctx has no fence for one of the resources, the error is a
// [fencedstore.ErrNoFence].
//
// Each fence costs the service's store a check, and headers are limited. With names as long as a
// UUID, the limits are:
//
//   - 91 fences in one header line.
//   - About 350 fences with nginx's default large_client_header_buffers. More cause HTTP 400.
//   - About 10,900 fences in [MaxParts] lines. More cause [fencedstore.ErrInvalidFence].
func Only(ctx context.Context, resources ...string) (context.Context, error) {
	if ctx == nil {
		return nil, errNilContext()
	}
	if len(resources) == 0 {
		return nil, pkg.Invalid("resources", "is empty")
	}
	missing := make(map[string]bool, len(resources))
	for _, resource := range resources {
		missing[resource] = true
	}
	inner, outer := fencedstore.Tenures(ctx)
	var kept []fencedstore.Tenure
	for _, t := range slices.Concat(outer, inner) {
		if missing[t.Fence.Resource] {
			delete(missing, t.Fence.Resource)
			kept = append(kept, t)
		}
	}
	for _, resource := range resources {
		if missing[resource] {
			return nil, &missingError{resource: resource}
		}
	}
	return fencedstore.WithTenures(fencedstore.WithTenures(fencedstore.WithoutFences(ctx), outer...), kept...), nil
}

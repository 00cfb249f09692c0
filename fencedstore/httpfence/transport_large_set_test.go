package httpfence_test

import (
	"context"
	"fmt"
	"net/http"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
)

// withSet returns a context with n fences, as DoMany creates it. Each name is as long as a UUID.
func withSet(ctx context.Context, n int) (context.Context, []fencedstore.Tenure) {
	set := make([]fencedstore.Tenure, n)
	for i := range set {
		set[i].Fence = fencedstore.Fence{Resource: fmt.Sprintf("%036d", i), ID: 1.8e15, Holder: fencedstore.NewHolder()}
	}
	return fencedstore.WithTenures(ctx, set...), set
}

func TestLargeSetReachesTheHandlerWhole(t *testing.T) {
	t.Parallel()
	for n, http2 := range map[int]bool{100: false, 101: true, 10_000: false, 9_999: true} {
		ctx, set := withSet(fenced(t), n)
		want := set[n/2].Fence
		url, _, client := serveProtocol(t, http2, httpfence.Require(func(*http.Request) string { return want.Resource },
			http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				inner, outer := fencedstore.Tenures(r.Context())
				if f, _ := fencedstore.FromContext(r.Context()); f != want || len(inner) != n || len(outer) != 1 {
					t.Errorf("of %d: got %v among %d inner and %d outer fences, want %v among %d and 1", n, f, len(inner), len(outer), want, n)
				}
				httpfence.WriteError(w, &fencedstore.StaleError{Fence: want, Newest: want.ID + 1})
			})))
		wantErr(t, postAndRead(ctx, client, url), fencedstore.ErrStale)
	}
}

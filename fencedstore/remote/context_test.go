package remote_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

func headerOf(ctx context.Context, t *testing.T) string {
	t.Helper()
	call, err := remote.NewCall(ctx, nil)
	if err != nil {
		t.Fatal(err)
	}
	return call.Header()
}

func TestForMakesAFenceTheInnermostAndKeepsTheOthers(t *testing.T) {
	t.Parallel()
	sent, err := remote.NewContext(t.Context(), []string{"1:h:a;outer, 2:h:b, 3:h:c"})
	if err != nil {
		t.Fatal(err)
	}
	for resource, want := range map[string]string{"a": "2:h:b,3:h:c,1:h:a", "b": "1:h:a;outer,3:h:c,2:h:b", "c": "1:h:a;outer,2:h:b,3:h:c"} {
		ctx, err := remote.For(sent, resource)
		if got := headerOf(ctx, t); err != nil || got != want {
			t.Errorf("%s: got %q, %v, want %q", resource, got, err, want)
		}
	}
	if _, err := remote.For(sent, "d"); !errors.Is(err, fencedstore.ErrNoFence) {
		t.Errorf("got %v", err)
	}
}

func TestTooManyFencesAreRefusedBeforeSending(t *testing.T) {
	t.Parallel()
	var tenures []fencedstore.Tenure
	for i := range 200 {
		f := fencedstore.Fence{Resource: fmt.Sprint("accounts/", i), ID: 1.8e15, Holder: fencedstore.NewHolder()}
		tenures = append(tenures, fencedstore.Tenure{Fence: f})
	}
	for n, want := range map[int]error{100: nil, 200: fencedstore.ErrInvalidFence} {
		if _, err := remote.NewCall(fencedstore.WithTenures(t.Context(), tenures[:n]...), nil); !errors.Is(err, want) {
			t.Errorf("%d fences: got %v, want %v", n, err, want)
		}
	}
}

func FuzzFenceHeader(f *testing.F) {
	f.Add("1:h:a;outer, 2:h:b%2C")
	f.Fuzz(func(t *testing.T, header string) {
		ctx, err := remote.NewContext(t.Context(), []string{header})
		if err != nil {
			if reason, _ := remote.EncodeError(err); reason != remote.NoFence && reason != remote.InvalidFence {
				t.Errorf("got %v", err)
			}
			return
		}
		want := headerOf(ctx, t)
		again, err := remote.NewContext(t.Context(), []string{want})
		if err != nil || headerOf(again, t) != want || strings.Count(want, ",") != strings.Count(header, ",") {
			t.Errorf("%q became %q: %v", header, want, err)
		}
	})
}

func FuzzErrorHeader(f *testing.F) {
	f.Add("reason=stale&resource=r&id=5&newest=6")
	f.Add("reason=invalid-fence&detail=%1B%0A")
	f.Fuzz(func(t *testing.T, header string) {
		fence := fencedstore.Fence{Resource: "r", ID: 5, Holder: "h"}
		call, _ := remote.NewClaim(t.Context(), fence, &remote.Options{MaxID: func() int64 { return 9 }})
		err := call.DecodeError(header)
		if (err == nil) != (header == "") || strings.ContainsAny(fmt.Sprint(err), "\x1b\n") {
			t.Errorf("got %q", err)
		}
		if e, ok := errors.AsType[*fencedstore.StaleError](err); ok && (e.Fence != fence || e.Newest <= 5 || e.Newest > 9) {
			t.Errorf("got %v", e)
		}
	})
}

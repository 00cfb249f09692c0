package fencedstore_test

import (
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
)

const loggedHolder = "fedcba9876543210"

var loggedFences = []fencedstore.Fence{
	{Resource: "account/1", ID: 41, Holder: loggedHolder},
	{Resource: "account/2", ID: 42, Holder: loggedHolder},
}

// This is a limit that Fence.LogValue and docs/production.md state, not a promise.
func TestNestedFenceShowsItsHolderInLogs(t *testing.T) {
	t.Parallel()
	f := loggedFences[0]
	for _, v := range []any{
		loggedFences,
		map[string]fencedstore.Fence{"f": f},
		struct{ F fencedstore.Fence }{f},
		struct{ unexported fencedstore.Fence }{f},
		[]error{&fencedstore.StaleError{Fence: f}},
	} {
		if got := logged(v); !reveals(got, loggedHolder) {
			t.Errorf("%T no longer shows the holder, so change the documentation: %s", v, got)
		}
	}
}

func TestLogFencesAndTenureHideTheHolder(t *testing.T) {
	t.Parallel()
	list := fencedstore.LogFences(loggedFences...)
	for want, v := range map[string]any{
		`"v":[{"resource":"account/1","id":41},{"resource":"account/2","id":42}]`: list,
		`g.v="[fence 41 on \"account/1\" fence 42 on \"account/2\"]"`:             list,
		`"v":[]`:                               fencedstore.LogFences(),
		`"v":{"resource":"account/1","id":41}`: fencedstore.Tenure{Fence: loggedFences[0]},
	} {
		if got := logged(v); reveals(got, loggedHolder) || !strings.Contains(got, want) {
			t.Errorf("got %s, want %s and no holder", got, want)
		}
	}
}

func ExampleLogFences() {
	logger := slog.New(slog.NewJSONHandler(os.Stdout, &slog.HandlerOptions{
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey {
				return slog.Attr{}
			}
			return a
		},
	}))
	fences := []fencedstore.Fence{
		{Resource: "account/1", ID: 41, Holder: fencedstore.NewHolder()},
		{Resource: "account/2", ID: 42, Holder: fencedstore.NewHolder()},
	}
	logger.Info("transfer", "fences", fencedstore.LogFences(fences...))
	// Output: {"level":"INFO","msg":"transfer","fences":[{"resource":"account/1","id":41},{"resource":"account/2","id":42}]}
}

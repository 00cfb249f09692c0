package otelfence_test

import (
	"context"
	"slices"
	"testing"

	"go.opentelemetry.io/otel/attribute"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestTelemetryOutlivesItsCallersStrings(t *testing.T) {
	var memory testenv.Buffer
	s := newService(t, memory.Lend("account/"))
	memory.Overwrite()
	err := s.Do(t.Context(), memory.Lend("account/7"), nil, func(ctx context.Context, f fencedstore.Fence) error {
		f.Resource = memory.Lend(f.Resource)
		return fencedstore.ReportWrite(ctx, &fencedstore.StaleError{Fence: f})
	})
	wantErr(t, err, fencedstore.ErrStale)
	memory.Overwrite()

	attributes := make(map[string][]attribute.KeyValue)
	for _, span := range s.spans.Ended() {
		attributes[span.Name()] = span.Attributes()
		for _, event := range span.Events() {
			attributes[event.Name] = event.Attributes
		}
	}
	for _, name := range []string{"fenced.wait", "fenced.hold", "fenced.write_refused"} {
		if !slices.Contains(attributes[name], attribute.String("fenced.resource", "account/7")) {
			t.Errorf("%s has %v, want the resource account/7", name, attributes[name])
		}
	}
	s.wantMetrics(t, `.*refused_writes.*group=account/.*stale.* 1`)
}

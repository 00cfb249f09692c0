package otelfence_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	sdkmetric "go.opentelemetry.io/otel/sdk/metric"

	"github.com/fenced-go/fenced/contrib/otelfence"
	"github.com/fenced-go/fenced/fencedstore"
)

func TestWaitForScrape(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &service{metrics: sdkmetric.NewManualReader()}
		telemetry, err := otelfence.New(&otelfence.Options{MeterProvider: sdkmetric.NewMeterProvider(sdkmetric.WithReader(s.metrics))})
		wantErr(t, err, nil)
		wait := func(want time.Duration, wantedErr error) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			began := time.Now()
			wantErr(t, telemetry.WaitForScrape(ctx), wantedErr)
			if time.Since(began) != want {
				t.Errorf("waited %v, want %v", time.Since(began), want)
			}
		}
		telemetry.Hooks(nil).Answered(t.Context(), "r")
		wait(0, nil)
		_ = fencedstore.ReportWrite(t.Context(), &fencedstore.StaleError{})
		telemetry.Close()
		wait(time.Minute, context.DeadlineExceeded)
		time.AfterFunc(15*time.Second, func() { s.collect(t) })
		wait(16*time.Second, nil)
		wait(0, nil)
	})
}

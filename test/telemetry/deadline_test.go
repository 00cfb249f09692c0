package telemetry_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"github.com/fenced-go/fenced/contrib/otelfence"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

func TestIncidentsUnderShortDeadlines(t *testing.T) {
	requireIncidents(t)
	reader := sdkmetric.NewManualReader()
	telemetry, err := otelfence.New(&otelfence.Options{MeterProvider: sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader))})
	must(t, err)
	defer telemetry.Close()
	server, r := testenv.NewPostgres(t), testenv.NewRedis(t)
	pool, err := pgxpool.New(t.Context(), server.URL(testdb.New(t, server)))
	must(t, err)
	defer pool.Close()
	store, err := postgres.New(pool, nil)
	must(t, err)
	var lockers []*fencedlock.Locker
	for range 2 {
		rdb := redis.NewClient(&redis.Options{Addr: r.Addr()})
		locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}, Hooks: telemetry.Hooks(nil)})
		must(t, err)
		t.Cleanup(func() { _, _ = locker.Close(), rdb.Close() })
		must(t, locker.Do(t.Context(), "r", nil, func(context.Context, fencedstore.Fence) error { return nil }))
		lockers = append(lockers, locker)
	}
	contend := func(rounds int) {
		var wg sync.WaitGroup
		for i := range 12 {
			wg.Go(func() {
				for range rounds {
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(240+2*i)*time.Millisecond)
					_ = lockers[i%2].Do(ctx, "r", nil, func(ctx context.Context, _ fencedstore.Fence) error {
						select {
						case <-time.After(50 * time.Millisecond):
						case <-ctx.Done():
						}
						return nil
					})
					cancel()
				}
			})
		}
		wg.Wait()
	}

	contend(40)
	if got := counters(t, reader); got["fenced.lock.acquire_errors"]+got["fenced.unknown_outcomes"] > 0 {
		t.Errorf("on healthy servers, got %v, want no acquire errors and no unknown outcomes", got)
	}
	server.Proxy.Cut()
	defer server.Proxy.Heal()
	contend(12)
	if got := counters(t, reader); got["fenced.lock.acquire_errors"] == 0 {
		t.Errorf("with a silent Postgres, got %v, want at least 1 acquire error", got)
	}
}

func counters(t *testing.T, reader sdkmetric.Reader) map[string]int64 {
	t.Helper()
	var all metricdata.ResourceMetrics
	must(t, reader.Collect(t.Context(), &all))
	sums := map[string]int64{}
	for _, m := range all.ScopeMetrics[0].Metrics {
		sum, _ := m.Data.(metricdata.Sum[int64])
		for _, p := range sum.DataPoints {
			sums[m.Name] += p.Value
		}
	}
	return sums
}

package telemetry_test

import (
	"context"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/fenced-go/fenced/contrib/otelfence"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

type queryTracer struct{ tracer trace.Tracer }

func (q queryTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	ctx, _ = q.tracer.Start(ctx, data.SQL)
	return ctx
}

func (queryTracer) TraceQueryEnd(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryEndData) {
	trace.SpanFromContext(ctx).End()
}

func TestQueryUnderTheLockIsAChildOfTheHold(t *testing.T) {
	recorder := tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder))
	telemetry, err := otelfence.New(&otelfence.Options{TracerProvider: provider})
	must(t, err)
	defer telemetry.Close()
	config, err := pgxpool.ParseConfig(database(t))
	must(t, err)
	config.ConnConfig.Tracer = queryTracer{provider.Tracer("pgx")}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	must(t, err)
	defer pool.Close()
	store, err := postgres.New(pool, nil)
	must(t, err)
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).Addr()})
	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}, Hooks: telemetry.Hooks(nil)})
	must(t, err)
	defer func() { _, _ = locker.Close(), rdb.Close() }()

	ctx, job := provider.Tracer("test").Start(t.Context(), "job")
	must(t, locker.Do(ctx, "r", nil, func(ctx context.Context, f fencedstore.Fence) error {
		return store.InTx(ctx, f, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "SELECT 1")
			return err
		})
	}))
	job.End()

	spans := recorder.Ended()
	named := func(name string) sdktrace.ReadOnlySpan {
		i := slices.IndexFunc(spans, func(s sdktrace.ReadOnlySpan) bool { return s.Name() == name })
		if i < 0 {
			t.Fatalf("there is no span %q", name)
		}
		return spans[i]
	}
	for child, parent := range map[string]string{"SELECT 1": "fenced.hold", "fenced.hold": "job", "fenced.wait": "job"} {
		if !named(child).Parent().Equal(named(parent).SpanContext()) {
			t.Errorf("%q is no child of %q", child, parent)
		}
	}
}

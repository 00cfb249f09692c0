package otelfence_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/redis/go-redis/v9"
	promexporter "go.opentelemetry.io/otel/exporters/prometheus"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/fenced-go/fenced/contrib/otelfence"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// The tests are not parallel: each Telemetry sees all stores.

func wantErr(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

type service struct {
	*fencedlock.Locker
	telemetry *otelfence.Telemetry
	store     *memstore.Store
	redis     *testenv.Redis
	tracing   *sdktrace.TracerProvider
	spans     *tracetest.SpanRecorder
	metrics   *httptest.Server
}

func newService(t *testing.T, groups ...string) *service {
	t.Helper()
	registry := prometheus.NewRegistry()
	exporter, err := promexporter.New(promexporter.WithRegisterer(registry))
	wantErr(t, err, nil)
	s := &service{store: memstore.New(), redis: testenv.NewRedis(t), spans: tracetest.NewSpanRecorder()}
	s.tracing = sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(s.spans))
	s.metrics = httptest.NewServer(promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	s.telemetry, err = otelfence.New(&otelfence.Options{
		TracerProvider: s.tracing, MeterProvider: sdkmetric.NewMeterProvider(sdkmetric.WithReader(exporter)), Groups: groups,
	})
	wantErr(t, err, nil)
	rdb := redis.NewClient(&redis.Options{Addr: s.redis.Addr()})
	s.Locker, err = fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{s.store}, Hooks: s.telemetry.Hooks(nil)})
	wantErr(t, err, nil)
	t.Cleanup(func() { _, _ = s.Close(), rdb.Close(); s.telemetry.Close(); s.metrics.Close() })
	return s
}

// scrape returns the metrics without the exporter's own labels.
func (s *service) scrape(t *testing.T) string {
	t.Helper()
	req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, s.metrics.URL, nil)
	resp, err := s.metrics.Client().Do(req)
	wantErr(t, err, nil)
	body, err := io.ReadAll(resp.Body)
	wantErr(t, errors.Join(err, resp.Body.Close()), nil)
	return regexp.MustCompile(`,?otel_\w+="[^"]*"`).ReplaceAllString(string(body), "")
}

func (s *service) wantMetrics(t *testing.T, patterns ...string) {
	t.Helper()
	for _, pattern := range patterns {
		line := regexp.MustCompile("\nfenced_" + pattern + "\n")
		testenv.Eventually(t, 20*time.Second, pattern, func() bool { return line.MatchString(s.scrape(t)) })
	}
}

func TestLostLockAndItsRefusedWrite(t *testing.T) {
	s := newService(t)
	s.wantMetrics(t, `store_refused_writes_total{fenced_reason="stale"} 0`, `lock_losses_total{fenced_reason="forced"} 0`)
	ctx, parent := s.tracing.Tracer("test").Start(t.Context(), "job")
	lock, err := s.Acquire(ctx, "tenant-7", nil)
	wantErr(t, err, nil)
	s.wantMetrics(t, "lock_held{} 1")
	_, err = s.TryAcquire(ctx, "tenant-7", nil)
	wantErr(t, err, fencedlock.ErrHeld)
	wantErr(t, s.ForceRelease(ctx, "tenant-7", lock.Fence().ID), nil)
	wantErr(t, s.store.Write(ctx, lock.Fence(), "k", nil), fencedstore.ErrStale)
	wantErr(t, lock.Release(ctx), fencedlock.ErrLost)
	s.wantMetrics(t, `store_refused_writes_total{fenced_reason="stale"} 1`, `lock_losses_total{fenced_reason="forced"} 1`, "lock_held{} 0",
		`lock_wait_duration_seconds_count{fenced_outcome="held"} 1`, "lock_hold_duration_seconds_count{} 1", "lock_acquire_errors_total{} 0")

	testenv.Eventually(t, 20*time.Second, "all spans end", func() bool { return len(s.spans.Ended()) == 5 })
	spans, got := s.spans.Ended(), ""
	for _, span := range spans {
		got += fmt.Sprint(span.Name(), ":", span.Status().Code, " ")
		if text := fmt.Sprint(span.Attributes(), span.Status()); !span.Parent().Equal(parent.SpanContext()) || !strings.Contains(text, "tenant-7") || strings.Contains(text, lock.Fence().Holder) {
			t.Errorf("%s has parent %v and %s", span.Name(), span.Parent(), text)
		}
	}
	if got != "fenced.claim:Unset fenced.wait:Unset fenced.wait:Unset fenced.claim:Unset fenced.hold:Error " || !spans[4].StartTime().Before(spans[2].EndTime()) {
		t.Errorf("got spans %s, with the hold from %v", got, spans[4].StartTime())
	}
	if parent.End(); len(s.spans.Ended()[5].Events()) != 1 || strings.Contains(s.scrape(t), "tenant") {
		t.Error("want the refusal as an event of the caller's span, and no name in the metrics")
	}
}

func TestFaultsAreCounted(t *testing.T) {
	s, ctx := newService(t), t.Context()
	ahead := fencedstore.Fence{Resource: "r", ID: 1 << 52, Holder: "h"}
	wantErr(t, s.store.Claim(ctx, ahead), nil)
	_, err := s.Acquire(ctx, "r", &fencedlock.AcquireOptions{TTL: 3 * time.Second})
	wantErr(t, err, nil)
	fencedstore.ReportEviction(ctx, ahead, 2)
	_ = fencedstore.ReportWrite(ctx, &fencedstore.UnknownOutcomeError{Fence: ahead})
	s.wantMetrics(t, "lock_healed_fences_total{} 1", "store_evictions_total{} 2", "unknown_outcomes_total{} 1", `store_refused_writes_total{fenced_reason="stale"} 0`)
	s.redis.Kill(t)
	_, err = s.TryAcquire(ctx, "q", nil)
	wantErr(t, err, fencedlock.ErrUnavailable)
	s.telemetry.Close()
	fencedstore.ReportEviction(ctx, ahead, 1)
	s.wantMetrics(t, "lock_acquire_errors_total{} 1", `lock_renewal_failures_total{} [1-9]\d*`, "store_evictions_total{} 2")

	rules, err := os.ReadFile("alerts.yaml")
	wantErr(t, err, nil)
	for _, name := range regexp.MustCompile(`fenced_(\w+_(total|bucket))`).FindAllSubmatch(rules, -1) {
		s.wantMetrics(t, string(name[1])+"{.*")
	}
}

func TestGroupsBoundTheLabels(t *testing.T) {
	s := newService(t, "a/", "a/b/")
	set, err := s.AcquireMany(t.Context(), []string{"a/1", "a/2", "a/b/1", "c"}, nil)
	wantErr(t, err, nil)
	s.wantMetrics(t, `lock_held{fenced_group="a/"} 2`, `lock_held{fenced_group="a/b/"} 1`, `lock_held{fenced_group="other"} 1`)
	beforeRelease := time.Now()
	s.spans.Reset()
	wantErr(t, set.Release(t.Context()), nil)
	s.wantMetrics(t, `lock_held{fenced_group="a/"} 0`, `store_evictions_total{fenced_group="a/b/"} 0`)
	if began := s.spans.Ended()[0].StartTime(); !began.Before(beforeRelease) {
		t.Errorf("the hold began %v after the release", began.Sub(beforeRelease))
	}
	_, err = otelfence.New(&otelfence.Options{Groups: []string{""}})
	wantErr(t, err, fencedstore.ErrInvalidArgument)
}

func TestEveryOwnHookIsCalled(t *testing.T) {
	telemetry, err := otelfence.New(nil)
	wantErr(t, err, nil)
	defer telemetry.Close()
	for field := range reflect.TypeFor[fencedlock.Hooks]().Fields() {
		own, calls := &fencedlock.Hooks{}, 0
		reflect.ValueOf(own).Elem().FieldByName(field.Name).Set(reflect.MakeFunc(field.Type, func(in []reflect.Value) []reflect.Value {
			calls++
			return in[:field.Type.NumOut()]
		}))
		var args []reflect.Value
		for in := range field.Type.Ins() {
			switch {
			case in == reflect.TypeFor[context.Context]():
				args = append(args, reflect.ValueOf(t.Context()))
			case in.Kind() == reflect.Pointer:
				args = append(args, reflect.New(in.Elem()))
			default:
				args = append(args, reflect.Zero(in))
			}
		}
		if reflect.ValueOf(*telemetry.Hooks(own)).FieldByName(field.Name).Call(args); calls != 1 {
			t.Errorf("%s was called %d times", field.Name, calls)
		}
	}
}

func TestAlertRules(t *testing.T) {
	if _, err := exec.LookPath("promtool"); err != nil {
		testenv.Missing(t, "promtool", err.Error())
	}
	for verb, file := range map[string]string{"check": "alerts.yaml", "test": "testdata/alerts.yaml"} {
		if out, err := exec.CommandContext(t.Context(), "promtool", verb, "rules", file).CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
	}
}

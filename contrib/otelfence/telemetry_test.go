package otelfence_test

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"go.opentelemetry.io/otel/attribute"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/fenced-go/fenced/contrib/otelfence"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// These tests are not parallel, because each Telemetry counts the events of all stores.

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
	metrics   *sdkmetric.ManualReader
}

func newService(t *testing.T, groups ...string) *service {
	t.Helper()
	var err error
	s := &service{store: memstore.New(), redis: testenv.NewRedis(t), spans: tracetest.NewSpanRecorder()}
	s.tracing = sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(s.spans))
	s.metrics = sdkmetric.NewManualReader()
	s.telemetry, err = otelfence.New(&otelfence.Options{
		TracerProvider: s.tracing, MeterProvider: sdkmetric.NewMeterProvider(sdkmetric.WithReader(s.metrics)), Groups: groups,
	})
	wantErr(t, err, nil)
	rdb := redis.NewClient(&redis.Options{Addr: s.redis.Addr()})
	s.Locker, err = fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{s.store}, Hooks: s.telemetry.Hooks(nil)})
	wantErr(t, err, nil)
	t.Cleanup(func() { _, _ = s.Close(), rdb.Close(); s.telemetry.Close() })
	return s
}

// collect returns a line for each series: name{attributes} value. A histogram's value is its count.
func (s *service) collect(t *testing.T) string {
	t.Helper()
	text := "\n"
	for _, m := range s.instruments(t) {
		add := func(attrs attribute.Set, value any) {
			text += fmt.Sprintf("%s{%s} %v\n", m.Name, attrs.Encoded(attribute.DefaultEncoder()), value)
		}
		switch data := m.Data.(type) {
		case metricdata.Sum[int64]:
			for _, p := range data.DataPoints {
				add(p.Attributes, p.Value)
			}
		case metricdata.Gauge[float64]:
			for _, p := range data.DataPoints {
				add(p.Attributes, p.Value)
			}
		case metricdata.Histogram[float64]:
			for _, p := range data.DataPoints {
				add(p.Attributes, p.Count)
			}
		}
	}
	return text
}

func (s *service) instruments(t *testing.T) []metricdata.Metrics {
	t.Helper()
	var all metricdata.ResourceMetrics
	wantErr(t, s.metrics.Collect(t.Context(), &all), nil)
	return all.ScopeMetrics[0].Metrics
}

const positive = `[\d.]*[1-9].*`

func (s *service) wantMetrics(t *testing.T, patterns ...string) {
	t.Helper()
	for _, pattern := range patterns {
		line := regexp.MustCompile("\nfenced." + pattern + "\n")
		testenv.Eventually(t, 20*time.Second, pattern, func() bool { return line.MatchString(s.collect(t)) })
	}
}

func TestLostLockAndItsRefusedWrite(t *testing.T) {
	s := newService(t)
	s.wantMetrics(t, `store.refused_writes{fenced.reason=stale} 0`, `lock.losses{fenced.reason=forced} 0`)
	ctx, parent := s.tracing.Tracer("test").Start(t.Context(), "job")
	lock, err := s.Acquire(ctx, "tenant-7", nil)
	wantErr(t, err, nil)
	s.wantMetrics(t, "lock.held{} 1")
	_, err = s.TryAcquire(ctx, "tenant-7", nil)
	wantErr(t, err, fencedlock.ErrHeld)
	wantErr(t, s.ForceRelease(ctx, "tenant-7", lock.Fence().ID), nil)
	wantErr(t, s.store.Write(ctx, lock.Fence(), "k", nil), fencedstore.ErrStale)
	wantErr(t, lock.Release(ctx), fencedlock.ErrLost)
	s.wantMetrics(t, `store.refused_writes{fenced.reason=stale} 1`, `lock.losses{fenced.reason=forced} 1`, "lock.held{} 0",
		`lock.wait.duration{fenced.outcome=held} 1`, "lock.hold.duration{error.type=lost} 1", "lock.acquire_errors{} 0")

	testenv.Eventually(t, 20*time.Second, "all spans end", func() bool { return len(s.spans.Ended()) == 5 })
	spans, got := s.spans.Ended(), ""
	for _, span := range spans {
		got += fmt.Sprint(span.Name(), ":", span.Status().Code, " ")
		if text := fmt.Sprint(span.Attributes(), span.Status()); !span.Parent().Equal(parent.SpanContext()) || !strings.Contains(text, "tenant-7") || strings.Contains(text, lock.Fence().Holder) {
			t.Errorf("%s has parent %v and %s", span.Name(), span.Parent(), text)
		}
	}
	if got != "fenced.claim:Unset fenced.wait:Unset fenced.wait:Unset fenced.claim:Unset fenced.hold:Error " || !spans[4].StartTime().Before(spans[2].EndTime()) {
		t.Errorf("got spans %s, with the hold from %v; want claim, wait, wait, claim (all Unset) and hold (Error), with the hold from before %v",
			got, spans[4].StartTime(), spans[2].EndTime())
	}
	if !slices.Contains(spans[4].Attributes(), attribute.String("error.type", "lost")) {
		t.Errorf("the lost hold has %v", spans[4].Attributes())
	}
	parent.End()
	if len(s.spans.Ended()[5].Events()) != 1 || strings.Contains(s.collect(t), "tenant") {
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
	s.wantMetrics(t, "lock.healed_fences{} 1", "store.evictions{} 2", "unknown_outcomes{} 1", `store.refused_writes{fenced.reason=stale} 0`)
	s.redis.Kill(t)
	_, err = s.TryAcquire(ctx, "q", nil)
	wantErr(t, err, fencedlock.ErrUnavailable)
	s.telemetry.Close()
	fencedstore.ReportEviction(ctx, ahead, 1)
	s.wantMetrics(t, "lock.acquire_errors{} 1", `lock.renewal_failures{} [1-9]\d*`, "store.evictions{} 2",
		"lock.wait.duration{error.type=unavailable,fenced.outcome=error} 1")
	// The times of the last events must still be exported, although the telemetry is closed.
	for _, event := range []string{"healed_fences", "evictions", "unknown_outcomes", "acquire_errors"} {
		s.wantMetrics(t, "last_event.time{fenced.event="+event+"} "+positive)
	}
	for _, m := range s.instruments(t) {
		if !regexp.MustCompile(`^(s|{[a-z]+})$`).MatchString(m.Unit) {
			t.Errorf("%s has the unit %q", m.Name, m.Unit)
		}
	}
}

func TestGroupsBoundTheLabels(t *testing.T) {
	s := newService(t, "a/", "a/b/")
	set, err := s.AcquireMany(t.Context(), []string{"a/1", "a/2", "a/b/1", "c"}, nil)
	wantErr(t, err, nil)
	s.wantMetrics(t, `lock.held{fenced.group=a/} 2`, `lock.held{fenced.group=a/b/} 1`, `lock.held{fenced.group=other} 1`)
	beforeRelease := time.Now()
	earlier := len(s.spans.Ended())
	wantErr(t, set.Release(t.Context()), nil)
	s.wantMetrics(t, `lock.held{fenced.group=a/} 0`, `store.evictions{fenced.group=a/b/} 0`)
	if began := s.spans.Ended()[earlier].StartTime(); !began.Before(beforeRelease) {
		t.Errorf("the hold began %v after the release", began.Sub(beforeRelease))
	}
}

func TestGroupMayEndWithAStar(t *testing.T) {
	s := newService(t, "a/*", "a/b")
	_, err := s.AcquireMany(t.Context(), []string{"a/1", "a/*", "a/b"}, nil)
	wantErr(t, err, nil)
	s.wantMetrics(t, `lock.held{fenced.group=a/\*} 2`, `lock.held{fenced.group=a/b} 1`)
}

func TestBadOptionsAreRefused(t *testing.T) {
	for _, opts := range []otelfence.Options{{Groups: []string{""}}, {LongHold: -time.Second}, {LongHold: 600}} {
		_, err := otelfence.New(&opts)
		wantErr(t, err, fencedstore.ErrInvalidArgument)
	}
}

func TestEveryOwnHookIsCalled(t *testing.T) {
	telemetry, err := otelfence.New(nil)
	wantErr(t, err, nil)
	defer telemetry.Close()
	for field := range reflect.TypeFor[fencedlock.Hooks]().Fields() {
		beginsWait := field.Name == "Waiting" || field.Name == "Blocked" || field.Name == "JobScheduled"
		own, calls, ended := &fencedlock.Hooks{}, 0, 0
		reflect.ValueOf(own).Elem().FieldByName(field.Name).Set(reflect.MakeFunc(field.Type, func(in []reflect.Value) []reflect.Value {
			calls++
			if beginsWait {
				return []reflect.Value{reflect.ValueOf(func() { ended++ })}
			}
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
		out := reflect.ValueOf(*telemetry.Hooks(own)).FieldByName(field.Name).Call(args)
		if calls != 1 {
			t.Errorf("%s was called %d times", field.Name, calls)
		}
		if beginsWait {
			out[0].Call(nil)
			if ended != 1 {
				t.Errorf("the wait was ended %d times", ended)
			}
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

package otelfence_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/fenced-go/fenced/contrib/otelfence"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// path names the current span of ctx and its ancestors, such as "job/fenced.hold".
func (s *service) path(ctx context.Context) string {
	var up func(id trace.SpanID) string
	up = func(id trace.SpanID) string {
		for _, span := range s.spans.Started() {
			if span.SpanContext().SpanID() == id {
				return up(span.Parent().SpanID()) + "/" + span.Name()
			}
		}
		return ""
	}
	return up(trace.SpanContextFromContext(ctx).SpanID())
}

func TestWorkIsBelowTheHold(t *testing.T) {
	s := newService(t)
	tracer := s.tracing.Tracer("test")
	job, span := tracer.Start(t.Context(), "job")
	defer span.End()
	want := func(path string) func(context.Context, fencedstore.Fence) error {
		return func(ctx context.Context, _ fencedstore.Fence) error {
			if got := s.path(ctx); got != path {
				t.Errorf("the work is in the span %q, want %q", got, path)
			}
			return nil
		}
	}
	wantErr(t, s.Do(job, "r", nil, want("/job/fenced.hold")), nil)
	wantErr(t, s.TryDo(t.Context(), "r", nil, want("/fenced.hold")), nil)
	wantErr(t, s.Elect(job, "r", nil, want("/job")), nil)
	wantErr(t, s.DoMany(job, []string{"a", "b"}, nil, func(ctx context.Context, _ []fencedstore.Fence) error {
		return s.Do(ctx, "r", nil, want("/job/fenced.hold/fenced.hold"))
	}), nil)

	lock, err := s.Acquire(job, "r", nil)
	wantErr(t, err, nil)
	step, span := tracer.Start(job, "step")
	defer span.End()
	for parent, path := range map[context.Context]string{job: "/job/fenced.hold", t.Context(): "/job/fenced.hold", step: "/job/step"} {
		ctx, cancel := lock.Context(parent)
		_ = want(path)(ctx, lock.Fence())
		cancel()
	}
}

func TestRefusalAfterTheLossIsAnEventOfTheCaller(t *testing.T) {
	s := newService(t)
	job, span := s.tracing.Tracer("test").Start(t.Context(), "job")
	err := s.Do(job, "r", &fencedlock.AcquireOptions{MaxHold: 500 * time.Millisecond}, func(ctx context.Context, f fencedstore.Fence) error {
		testenv.Eventually(t, 20*time.Second, "the hold ends", func() bool { return !trace.SpanFromContext(ctx).IsRecording() })
		wantErr(t, s.Do(t.Context(), "r", nil, noWork), nil)
		return s.store.Write(context.WithoutCancel(ctx), f, "k", nil)
	})
	wantErr(t, err, fencedstore.ErrStale)
	span.End()
	if events := s.spans.Started()[0].Events(); len(events) != 1 || events[0].Name != "fenced.write_refused" {
		t.Errorf("the caller's span has the events %v", events)
	}
}

func TestWorkKeepsTheCallersSpanWithoutATracer(t *testing.T) {
	s := newService(t)
	untraced, err := otelfence.New(&otelfence.Options{TracerProvider: noop.NewTracerProvider()})
	wantErr(t, err, nil)
	defer untraced.Close()
	job, span := s.tracing.Tracer("test").Start(t.Context(), "job")
	defer span.End()
	hooks := untraced.Hooks(nil)
	ctx := hooks.Acquiring(job, "r")
	hooks.Acquired(ctx, fencedstore.Fence{Resource: "r"}, fencedlock.Acquisition{})
	if got := trace.SpanFromContext(hooks.Working(ctx, job)); got != span {
		t.Errorf("the work is in the span %v", got)
	}
}

func TestSpansOfASetAreBounded(t *testing.T) {
	s := newService(t)
	var names []string
	for i := range 1000 {
		names = append(names, fmt.Sprint(i))
	}
	wantErr(t, s.DoMany(t.Context(), names, nil, func(context.Context, []fencedstore.Fence) error { return nil }), nil)
	s.wantMetrics(t, "lock.hold.duration{} 1000", "lock.wait.duration{fenced.outcome=acquired} 1000")
	ended := s.spans.Ended()
	if len(ended) != 3*16 {
		t.Fatalf("got %d spans, want %d", len(ended), 3*16)
	}
	if got := ended[0].Attributes(); !slices.Contains(got, attribute.Int("fenced.set.size", 1000)) {
		t.Fatalf("the first span has %v, want fenced.set.size 1000", got)
	}

	_, err := s.Acquire(t.Context(), "999", nil)
	wantErr(t, err, nil)
	_, err = s.TryAcquireMany(t.Context(), names, nil)
	wantErr(t, err, fencedlock.ErrHeld)
	if spans := s.spans.Ended(); !slices.Contains(spans[len(spans)-1].Attributes(), attribute.String("fenced.outcome", "held")) {
		t.Error("the wait that failed has no span")
	}
}

func TestFailedWorkMarksTheHold(t *testing.T) {
	s := newService(t)
	for name, c := range map[string]struct {
		work func() error
		want codes.Code
	}{
		"success":  {func() error { return nil }, codes.Unset},
		"shutdown": {func() error { return context.Canceled }, codes.Unset},
		"error":    {func() error { return errors.ErrUnsupported }, codes.Error},
		"panic":    {func() error { panic("broken") }, codes.Error},
	} {
		func() {
			defer func() { _ = recover() }()
			_ = s.Do(t.Context(), name, nil, func(context.Context, fencedstore.Fence) error { return c.work() })
		}()
		spans := s.spans.Ended()
		if hold := spans[len(spans)-1]; hold.Name() != "fenced.hold" || hold.Status().Code != c.want {
			t.Errorf("%s: %s has the status %v", name, hold.Name(), hold.Status())
		}
	}
}

func TestEvictionIsAnEvent(t *testing.T) {
	s := newService(t)
	job, span := s.tracing.Tracer("test").Start(t.Context(), "job")
	fencedstore.ReportEviction(job, fencedstore.Fence{Resource: "r", ID: 1}, 2)
	span.End()
	if events := s.spans.Ended()[0].Events(); len(events) != 1 || events[0].Name != "fenced.evicted" {
		t.Errorf("got the events %v, want only fenced.evicted", events)
	}
}

func TestFailedWaitHasNoFenceID(t *testing.T) {
	s := newService(t)
	_, err := s.Acquire(t.Context(), "r", nil)
	wantErr(t, err, nil)
	_, err = s.TryAcquire(t.Context(), "r", nil)
	wantErr(t, err, fencedlock.ErrHeld)
	if attrs := s.spans.Ended()[2].Attributes(); slices.Contains(attrs, attribute.Int64("fenced.fence_id", 0)) {
		t.Errorf("got the attributes %v, want no fenced.fence_id of 0", attrs)
	}
}

package otelfence_test

import (
	"context"
	"testing"
	"time"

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

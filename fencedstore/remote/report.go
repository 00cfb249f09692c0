package remote

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/internal/refusals"
	"github.com/fenced-go/fenced/internal/spent"
)

var processID = sync.OnceValue(rand.Text)

// ProcessID returns the value of [ProcessHeader]: a random text that is constant in a process.
func ProcessID() string { return processID() }

// Report tells observers, through [fencedstore.ReportWrite], if err says that a request was refused
// or has an unknown outcome. It normally returns err.
//
// process is the response's [ProcessHeader], and may be empty. If it names this process, Report
// skips a refusal, because the service's store has already reported it.
//
// If ctx comes from [OneWrite], a retry may be refused after an earlier attempt had an unknown
// outcome. The write may have been applied, so Report returns a [fencedstore.ErrUnknownOutcome]
// instead of err, and reports nothing.
func Report(ctx context.Context, err error, process string) error {
	if f, _, refused := refusals.As(err); refused && writeStateOf(ctx).mayBeApplied() {
		// This retry was refused, but an earlier attempt may have succeeded. Observers have already
		// been told of that unknown outcome, so do not report it again.
		return &fencedstore.UnknownOutcomeError{Op: "request", Fence: f, Err: storekit.RefusedRetry(err)}
	}
	writeStateOf(ctx).observe(err)
	if errors.Is(err, spent.ErrAfterWrite) { // the service has committed before the refusal
		_ = fencedstore.ReportWrite(ctx, nil)
	}
	if process == ProcessID() {
		return ReportUnknown(ctx, err)
	}
	return fencedstore.ReportWrite(ctx, err)
}

// ReportUnknown is like [Report], but reports err only if it is a [fencedstore.ErrUnknownOutcome].
// It always returns err.
func ReportUnknown(ctx context.Context, err error) error {
	if errors.Is(err, fencedstore.ErrUnknownOutcome) {
		writeStateOf(ctx).observe(err)
		return fencedstore.ReportWrite(ctx, err)
	}
	return err
}

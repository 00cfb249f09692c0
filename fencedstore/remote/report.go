package remote

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/internal/refusals"
)

var processID = sync.OnceValue(rand.Text)

// ProcessID returns the value of [ProcessHeader]: a random text that is constant in a process.
func ProcessID() string { return processID() }

// Report passes a request's refusal or unknown outcome to [fencedstore.ReportWrite], and returns
// err.
//
// If ctx comes from [OneWrite] and an earlier attempt may have succeeded, a refusal is not
// reported, and Report returns a [fencedstore.ErrUnknownOutcome] in its place.
//
// process is the response's [ProcessHeader], and may be empty. If the service runs in the caller's
// own process, its store has already reported a refusal, so Report does not repeat it.
func Report(ctx context.Context, err error, process string) error {
	if f, _, refused := refusals.As(err); refused && writeStateOf(ctx).mayBeApplied() {
		// This retry was refused, but an earlier attempt may have succeeded. Observers have already
		// been told of that unknown outcome, so do not report it again.
		return &fencedstore.UnknownOutcomeError{Op: "request", Fence: f, Err: storekit.RefusedRetry(err)}
	}
	writeStateOf(ctx).observe(err)
	if process == ProcessID() {
		return ReportUnknown(ctx, err)
	}
	return fencedstore.ReportWrite(ctx, err)
}

// ReportUnknown notifies observers through [fencedstore.ReportWrite], but only if err is a
// [fencedstore.ErrUnknownOutcome]. It also records that outcome for [OneWrite]. It returns err.
func ReportUnknown(ctx context.Context, err error) error {
	if errors.Is(err, fencedstore.ErrUnknownOutcome) {
		writeStateOf(ctx).observe(err)
		return fencedstore.ReportWrite(ctx, err)
	}
	return err
}

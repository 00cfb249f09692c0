package fencedlock

import (
	"context"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// InspectJobs calls fn for each job of [Locker.Every] on resource, in the order of their names.
// succeeded is when the job last succeeded, or zero if Redis knows of no success. next is when the run
// after that is due, or has been due since. If a name has several schedules, the latest success of any
// counts. Redis remembers a job for at least 40 days after its last run.
//
// If resource has jobs, InspectJobs walks through all keys. Its errors are those of [Locker.List].
func (l *Locker) InspectJobs(ctx context.Context, resource string, fn func(name string, succeeded, next time.Time)) error {
	if fn == nil {
		return invalid("fn", "is nil")
	}
	if err := l.checkCall(ctx, "inspect", resource); err != nil {
		return err
	}
	names, err := l.jobNames(ctx, resource)
	if err != nil {
		return err
	}
	for _, name := range names {
		ledger := jobLedger{locker: l, resource: resource, name: name}
		latest, err := ledger.ReadLatest(ctx)
		if err != nil {
			return err
		}
		fn(name, latest.At, latest.Next.UTC())
	}
	return nil
}

func (l *Locker) jobNames(ctx context.Context, resource string) (names []string, _ error) {
	// All jobs of the resource share one counter. Without it, there is nothing to scan for.
	own := backend.NewKeys(l.opts.Prefix, resource)
	shared, err := l.inspect(ctx, resource, own.Record(latestSeries, ""))
	if shared.Newest == 0 {
		return nil, err
	}
	err = l.backend.Scan(ctx, own.RecordPattern(latestSeries), func(keys []string) bool {
		for _, key := range keys {
			entry := own.EntryOf(latestSeries, key)
			name, err := url.PathUnescape(entry)
			// The records of a job that is named "latest" match too, but have longer paths.
			if err == nil && !strings.Contains(entry, "/") {
				names = append(names, name)
			}
		}
		return true
	})
	slices.Sort(names)
	return slices.Compact(names), scanError(ctx, "inspect", resource, publicError("inspect", resource, err))
}

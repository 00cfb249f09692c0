package fencedlock

import (
	"context"
	"encoding/json"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

const (
	// latestSeries has the latest success of each job of a resource. Its entries are the escaped names.
	latestSeries = "latest"
	// scheduledSuffix marks the entry of a job that has had no success. That is an entry of its own,
	// so that a replica that starts cannot overwrite the first success.
	scheduledSuffix = "/scheduled"
)

// latestSuccess is the newest success of a job's name, under whichever schedule. It is zero if Redis has none.
type latestSuccess struct {
	Schedule string    `json:"schedule"`
	Due      time.Time `json:"due"`
	End      time.Time `json:"end"` // when the next run is due
	At       time.Time `json:"at"`
}

func (j Job) success(due, at time.Time) latestSuccess {
	return latestSuccess{Schedule: j.scheduleName(), Due: due.UTC(), End: j.next(due).UTC(), At: at}
}

// covers reports whether the success can stand for the period from due to end: it was due later, or
// earlier by less than half of the shorter period.
func (l latestSuccess) covers(due, end time.Time) bool {
	shorter := min(end.Sub(due), l.End.Sub(l.Due))
	return due.Sub(l.Due) < shorter/2
}

// InspectJobs calls fn for each job of [Locker.Every] on resource, in the order of their names.
// succeeded is when the job last succeeded, and next is when the period after that one begins. Both are
// zero if Redis knows of no success. If a name has several schedules, the latest success of any counts.
// Redis forgets a job 40 days after it should have run again.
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
		latest, err := l.readLatest(ctx, resource, name)
		if err != nil {
			return err
		}
		fn(name, latest.At, latest.End)
	}
	return nil
}

func (l *Locker) jobNames(ctx context.Context, resource string) (names []string, _ error) {
	// All jobs of the resource share one counter. Without it, there is nothing to scan for.
	shared, err := l.inspect(ctx, resource, l.latestKeys(resource, ""))
	if shared.Newest == 0 {
		return nil, err
	}
	own := backend.NewKeys(l.opts.Prefix, resource)
	err = l.backend.Scan(ctx, own.RecordPattern(latestSeries), func(keys []string) bool {
		for _, key := range keys {
			entry := strings.TrimSuffix(own.EntryOf(latestSeries, key), scheduledSuffix)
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

func (l *Locker) readLatest(ctx context.Context, resource, name string) (latest latestSuccess, _ error) {
	value, err := l.readValue(ctx, resource, l.latestKeys(resource, url.PathEscape(name)))
	if json.Unmarshal([]byte(value), &latest) != nil { // there is no value, or one of a later format
		return latestSuccess{}, err
	}
	return latest, err
}

func (s *schedule) writeLatest(ctx context.Context, latest latestSuccess) {
	value, _ := json.Marshal(latest) // fails only after the year 9999
	s.writeValue(ctx, s.locker.latestKeys(s.resource, url.PathEscape(s.job.Name)), string(value))
}

// announce shows a job without a latest success to InspectJobs. succeeded is the last success in the
// schedule's own records, or zero.
func (s *schedule) announce(ctx context.Context, succeeded time.Time) {
	if succeeded.IsZero() {
		s.writeValue(ctx, s.locker.latestKeys(s.resource, url.PathEscape(s.job.Name)+scheduledSuffix), "")
		return
	}
	s.writeLatest(ctx, s.job.success(s.job.periodAt(succeeded), succeeded))
}

func (l *Locker) latestKeys(resource, entry string) backend.Keys {
	return backend.NewKeys(l.opts.Prefix, resource).Record(latestSeries, entry)
}

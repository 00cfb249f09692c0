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
	// latestHolder holds all those entries, because only the holder of a lock can replace its label.
	latestHolder = "every"
)

// latestSuccess is the newest success of a job's name, under whichever schedule. Redis has it as the
// label of a lock. Schedule, Due and At are zero before the first success.
type latestSuccess struct {
	Schedule string        `json:"schedule"`
	Due      time.Time     `json:"due"` // in the zone of that schedule
	At       time.Time     `json:"at"`
	Next     time.Time     `json:"next"`    // when the next run is due
	Took     time.Duration `json:"took_ns"` // or the length of a longer run that has failed since
}

func (j Job) success(due, at time.Time, took time.Duration) latestSuccess {
	return latestSuccess{Schedule: j.scheduleName(), Due: due, At: at, Next: j.next(due), Took: took}
}

// covers reports whether the success can stand for a period of job. It never stands for a later day,
// week or month than its own, because many jobs choose their work by the date of due.
func (l latestSuccess) covers(job Job, due time.Time) bool {
	ownWallTime := Job{Location: l.Due.Location()}.wallTime(l.Due)
	return !job.spanOf(due).After(ownWallTime) && l.Next.After(due)
}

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
		latest, _, err := l.readLatest(ctx, resource, name)
		if err != nil {
			return err
		}
		fn(name, latest.At, latest.Next.UTC())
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

func (l *Locker) readLatest(ctx context.Context, resource, name string) (latest latestSuccess, fenceID int64, _ error) {
	status, err := l.inspect(ctx, resource, l.latestKeys(resource, name))
	for _, node := range status.Nodes { // some nodes of a quorum may have missed the last write
		if node.FenceID > status.FenceID {
			status.FenceID = node.FenceID
			status.Label = node.Label
		}
	}
	if json.Unmarshal([]byte(status.Label), &latest) != nil { // there is no entry, or one of a later format
		latest = latestSuccess{}
	}
	return latest, status.FenceID, err
}

func (s *schedule) readLatest(ctx context.Context) (latestSuccess, error) {
	latest, fenceID, err := s.locker.readLatest(ctx, s.resource, s.job.Name)
	s.latestFence = max(s.latestFence, fenceID)
	return latest, err
}

// writeLatest returns no error, because no period is lost without the entry, and the next success or
// start writes the entry again.
func (s *schedule) writeLatest(ctx context.Context, latest latestSuccess) {
	label, _ := json.Marshal(latest) // fails only after the year 9999
	req := s.newRequest(s.locker.latestKeys(s.resource, s.job.Name), s.due)
	req.Holder = latestHolder
	req.Label = string(label)
	req.TTL = req.CounterTTL
	req.MinFence = max(req.Proposal, s.latestFence+1) // Redis replaces a label only for a higher fence
	fenceID, _ := s.write(ctx, req)
	s.latestFence = max(req.MinFence, fenceID)
}

func (l *Locker) latestKeys(resource, name string) backend.Keys {
	return backend.NewKeys(l.opts.Prefix, resource).Record(latestSeries, url.PathEscape(name))
}

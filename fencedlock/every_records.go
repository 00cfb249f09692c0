package fencedlock

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/retry"
)

// A period's record is a lock that nobody releases, so it works on every backend.

const (
	// rememberSuccess is how long Redis keeps the time of a job's last success after its record.
	rememberSuccess = 40 * day
	// maxClockSkew is how far the replicas' clocks may differ.
	maxClockSkew = time.Minute
)

// series names a group of a schedule's keys that share a counter.
type series string

const (
	recordBegun series = "begun"
	recordDone  series = "done"
	seriesTurn  series = "turn"
)

// record is what Redis knows of one period's record, and of its series.
type record struct {
	exists    bool
	newest    time.Time     // when the newest record of the series was written, or zero
	clockLead time.Duration // how far the writer's clock is known to be ahead of ours
}

func (s *schedule) readRecord(ctx context.Context, kind series, due time.Time) (record, error) {
	status, err := s.locker.inspect(ctx, s.resource, s.recordKeys(kind, due))
	// Nobody takes that lock for another reason, so one node of a quorum is proof.
	r := record{exists: status.Held || slices.ContainsFunc(status.Nodes, func(n NodeStatus) bool { return n.Held })}
	if status.Newest != 0 {
		r.newest = fencedstore.Fence{ID: status.Newest}.Time().UTC()
		r.clockLead = s.until(r.newest)
	}
	// By the time that we look, our clock may have passed r.newest. But the writer has also set the
	// record's expiry by its clock.
	if status.TTL > 0 {
		r.clockLead = max(r.clockLead, s.recordTTL(due)-status.TTL)
	}
	return r, err
}

func (s *schedule) writeRecord(ctx context.Context, kind series, due time.Time) error {
	req := s.newRequest(s.recordKeys(kind, due), due)
	req.Holder = fencedstore.NewHolder()
	req.Label = s.locker.opts.Label
	_, err := s.write(ctx, req)
	return err
}

// recordTTL lets a record outlast the late runs of its period.
func (s *schedule) recordTTL(due time.Time) time.Duration {
	endOfNext := s.job.next(s.job.next(due))
	return max(s.until(endOfNext), 0) + maxClockSkew
}

func (s *schedule) newRequest(keys backend.Keys, due time.Time) backend.AcquireRequest {
	l := s.locker
	ttl := s.recordTTL(due)
	return backend.AcquireRequest{Keys: keys, Session: l.backend.NewSession(), TTL: ttl, CounterTTL: ttl + rememberSuccess, Proposal: l.now().Proposal()}
}

// write tries at least once, and through an outage of up to one TTL.
func (s *schedule) write(ctx context.Context, req backend.AcquireRequest) (fenceID int64, _ error) {
	l := s.locker
	ctx, cancel := context.WithTimeout(ctx, l.opts.TTL)
	defer cancel()
	for attempt := 1; ; attempt++ {
		request, cancel := deadline.Detach(ctx, l.backend.Timeouts().Request())
		result := l.backend.Acquire(request, []backend.AcquireRequest{req})[0]
		cancel()
		if !backend.IsTransient(result.Err) || l.sleep(ctx, retry.Backoff(attempt)) != nil {
			return result.Reply.Grant.FenceID, publicError("record a run on", s.resource, result.Err)
		}
	}
}

// recordKeys names a period by its wall time, on which replicas agree even if their zone data differ.
func (s *schedule) recordKeys(kind series, due time.Time) backend.Keys {
	wall := s.job.spanOf(due).Add(s.job.Offset)
	return s.keys(kind, wall.Format(time.RFC3339Nano))
}

func (s *schedule) keys(kind series, entry string) backend.Keys {
	path := fmt.Sprintf("%s/%s/%s", url.PathEscape(s.job.Name), s.job.scheduleName(), kind)
	return backend.NewKeys(s.locker.opts.Prefix, s.resource).Record(path, entry)
}

package fencedlock

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
	"github.com/fenced-go/fenced/fencedlock/internal/periodic"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/retry"
)

const (
	// rememberSuccess is how long Redis keeps the time of a job's last success after its record.
	rememberSuccess = 40 * day
	// latestSeries has the latest success of each job of a resource. Its entries are the escaped names.
	latestSeries = "latest"
	// latestHolder holds all those entries, because only the holder of a lock can replace its label.
	latestHolder = "every"
)

// jobLedger keeps a job's history in Redis, as a [periodic.Ledger]. Each entry is a lock that nobody
// releases, so the ledger works on every backend. The entries of a series share a fence counter.
type jobLedger struct {
	locker         *Locker
	resource, name string
	latestFence    int64 // the highest fence that the entry of the latest success is known to have had
}

// ReadRecord implements [periodic.Ledger].
func (d *jobLedger) ReadRecord(ctx context.Context, schedule string, kind periodic.Kind, wall time.Time) (periodic.Record, error) {
	status, err := d.locker.inspect(ctx, d.resource, d.keys(schedule, string(kind), wall.Format(time.RFC3339Nano)))
	record := periodic.Record{Exists: status.Held, TTL: status.TTL}
	lacking := 0
	for _, node := range status.Nodes {
		if node.Held { // nobody takes that lock for another reason, so one node is proof
			record.Exists = true
		} else if node.Err == nil {
			lacking++
		}
	}
	record.AtRisk = lacking > len(status.Nodes)/2
	if status.Newest != 0 {
		record.Newest = fencedstore.Fence{ID: status.Newest}.Time().UTC()
	}
	return record, err
}

// WriteRecord implements [periodic.Ledger].
func (d *jobLedger) WriteRecord(ctx context.Context, schedule string, kind periodic.Kind, wall time.Time, ttl time.Duration) error {
	req := d.newRequest(d.keys(schedule, string(kind), wall.Format(time.RFC3339Nano)), ttl)
	req.Holder = fencedstore.NewHolder()
	req.Label = d.locker.opts.Label
	_, err := d.write(ctx, req)
	return err
}

// ReadLatest implements [periodic.Ledger].
func (d *jobLedger) ReadLatest(ctx context.Context) (latest periodic.Latest, _ error) {
	status, err := d.locker.inspect(ctx, d.resource, d.latestKeys())
	for _, node := range status.Nodes { // some nodes of a quorum may have missed the last write
		if node.FenceID > status.FenceID {
			status.FenceID = node.FenceID
			status.Label = node.Label
		}
	}
	d.latestFence = max(d.latestFence, status.FenceID)
	if json.Unmarshal([]byte(status.Label), &latest) != nil { // there is no entry, or one of a later format
		return periodic.Latest{}, err
	}
	return latest, err
}

// WriteLatest implements [periodic.Ledger].
func (d *jobLedger) WriteLatest(ctx context.Context, latest periodic.Latest, ttl time.Duration) {
	label, _ := json.Marshal(latest) // fails only after the year 9999
	req := d.newRequest(d.latestKeys(), ttl)
	req.Holder = latestHolder
	req.Label = string(label)
	req.TTL = req.CounterTTL
	req.MinFence = max(req.Proposal, d.latestFence+1) // Redis replaces a label only for a higher fence
	fenceID, _ := d.write(ctx, req)
	d.latestFence = max(req.MinFence, fenceID)
}

func (d *jobLedger) newRequest(keys backend.Keys, ttl time.Duration) backend.AcquireRequest {
	l := d.locker
	return backend.AcquireRequest{Keys: keys, Session: l.backend.NewSession(), TTL: ttl, CounterTTL: ttl + rememberSuccess, Proposal: l.now().Proposal()}
}

// write tries at least once, and through an outage of up to one TTL.
func (d *jobLedger) write(ctx context.Context, req backend.AcquireRequest) (fenceID int64, _ error) {
	l := d.locker
	ctx, cancel := context.WithTimeout(ctx, l.opts.TTL)
	defer cancel()
	for attempt := 1; ; attempt++ {
		request, cancel := deadline.Detach(ctx, l.backend.Timeouts().Request())
		result := l.backend.Acquire(request, []backend.AcquireRequest{req})[0]
		cancel()
		if !backend.IsTransient(result.Err) || l.sleep(ctx, retry.Backoff(attempt)) != nil {
			return result.Reply.Grant.FenceID, publicError("record a run on", d.resource, result.Err)
		}
	}
}

func (d *jobLedger) keys(schedule, series, entry string) backend.Keys {
	path := fmt.Sprintf("%s/%s/%s", url.PathEscape(d.name), schedule, series)
	return backend.NewKeys(d.locker.opts.Prefix, d.resource).Record(path, entry)
}

func (d *jobLedger) latestKeys() backend.Keys {
	return backend.NewKeys(d.locker.opts.Prefix, d.resource).Record(latestSeries, url.PathEscape(d.name))
}

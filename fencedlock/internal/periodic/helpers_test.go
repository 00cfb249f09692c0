package periodic

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"
)

var (
	hourly  = Calendar{Period: time.Hour}
	daily   = Calendar{Period: day}
	monthly = Calendar{Months: 1}
	tokyo   = time.FixedZone("Tokyo", 9*60*60)
	errDown = errors.New("the ledger is down")
)

func dailyAt(hour int) Calendar {
	return Calendar{Period: day, Offset: time.Duration(hour) * time.Hour}
}

// jan returns a time in January 2027, in UTC.
func jan(date, hour int) time.Time {
	return time.Date(2027, time.January, date, hour, 0, 0, 0, time.UTC)
}

type series struct {
	schedule string
	kind     Kind
}

type recordKey struct {
	series
	wall time.Time
}

// world has the clock, the history and the log that the replicas of one job share. It is their Ledger.
type world struct {
	t   *testing.T
	now time.Time
	log strings.Builder

	expiry map[recordKey]time.Time
	newest map[series]time.Time
	latest Latest

	requests  int
	failAfter int // the number of requests that err spares
	err       error
}

func newWorld(t *testing.T, now time.Time) *world {
	t.Helper()
	w := &world{t: t, now: now}
	w.wipe()
	return w
}

func (w *world) wipe() {
	w.latest = Latest{}
	w.expiry = map[recordKey]time.Time{}
	w.newest = map[series]time.Time{}
}

// request counts a request, and returns its error.
func (w *world) request() error {
	w.requests++
	if w.requests <= w.failAfter {
		return nil
	}
	return w.err
}

func (w *world) ReadRecord(_ context.Context, schedule string, kind Kind, wall time.Time) (Record, error) {
	if err := w.request(); err != nil {
		return Record{}, err
	}
	key := recordKey{series{schedule, kind}, wall}
	ttl := max(w.expiry[key].Sub(w.now), 0)
	return Record{Exists: ttl > 0, TTL: ttl, Newest: w.newest[key.series]}, nil
}

func (w *world) WriteRecord(_ context.Context, schedule string, kind Kind, wall time.Time, ttl time.Duration) error {
	err := w.request()
	key := recordKey{series{schedule, kind}, wall}
	if err == nil && !w.expiry[key].After(w.now) {
		w.expiry[key] = w.now.Add(ttl)
		w.newest[key.series] = w.now
	}
	return err
}

func (w *world) ReadLatest(context.Context) (Latest, error) { return w.latest, w.request() }

func (w *world) WriteLatest(_ context.Context, latest Latest, _ time.Duration) {
	if w.request() == nil {
		w.latest = latest
	}
}

// cursor returns a replica that has not resumed yet.
func (w *world) cursor(calendar Calendar) *Cursor {
	logger := slog.New(slog.NewTextHandler(&w.log, nil))
	return &Cursor{
		Calendar: calendar,
		Ledger:   w,
		Now:      func() time.Time { return w.now },
		Logger:   func() *slog.Logger { return logger },
		RunsToo:  func(string) bool { return false },
		Due:      calendar.PeriodAt(w.now),
	}
}

func (w *world) start(calendar Calendar) *Cursor {
	w.t.Helper()
	c := w.cursor(calendar)
	w.must(c.Resume(w.t.Context()))
	return c
}

func (w *world) isDue(c *Cursor) bool {
	w.t.Helper()
	isDue, err := c.Advance(w.t.Context())
	w.must(err)
	return isDue
}

// begin starts the run for c.Due, and returns how long the job's runs take.
func (w *world) begin(c *Cursor) time.Duration {
	w.t.Helper()
	took, err := c.ExpectRun(w.t.Context())
	w.must(err)
	w.must(c.WriteRecord(w.t.Context(), Begun, c.Due))
	return took
}

const runLength = 7 * time.Minute

// runAll lets each run that is due succeed, without moving the clock. It returns their periods.
func (w *world) runAll(c *Cursor) (dues []time.Time) {
	w.t.Helper()
	for w.isDue(c) {
		dues = append(dues, c.Due)
		w.begin(c)
		w.must(c.WriteRecord(w.t.Context(), Done, c.Due))
		c.Succeeded(w.t.Context(), w.now, runLength)
	}
	return dues
}

func (w *world) wantRuns(c *Cursor, want ...time.Time) {
	w.t.Helper()
	if got := w.runAll(c); !slices.EqualFunc(got, want, time.Time.Equal) {
		w.t.Errorf("got runs for %v, want %v", got, want)
	}
}

func (w *world) wantInLog(count int, text string) {
	w.t.Helper()
	if strings.Count(w.log.String(), text) != count {
		w.t.Errorf("want %q %d times in the log, got:\n%s", text, count, &w.log)
	}
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

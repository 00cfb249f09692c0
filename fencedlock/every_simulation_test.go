package fencedlock

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

type simulatedFault string

// The first five faults strike the first run of a period.
const (
	runFails     simulatedFault = "error"
	runPanics    simulatedFault = "panic"
	runHangs     simulatedFault = "hang"
	runCrashes   simulatedFault = "crash"
	runPauses    simulatedFault = "pause"
	deploy       simulatedFault = "deploy"
	redisFlushed simulatedFault = "flush"
	redisDown    simulatedFault = "outage"
	allStopped   simulatedFault = "all stopped"
	alwaysFails  simulatedFault = "always fails"
)

var (
	simulatedFaults = []simulatedFault{runFails, runPanics, runHangs, runCrashes, runPauses, deploy, redisFlushed, redisDown, alwaysFails, allStopped}
	simulatedJob    = Job{Name: "j", Period: 2 * time.Minute}
)

const simulatedRun = 10 * time.Second

// simulation runs a job on three replicas through periods with faults.
type simulation struct {
	t     *testing.T
	d     deployment
	begin time.Time
	stops [3]func()

	mu      sync.Mutex
	periods []simulatedPeriod
}

type simulatedPeriod struct {
	fault           simulatedFault
	runs, successes int
	logged          bool // a line has said that the period was given up or skipped
}

func (s *simulation) period(due time.Time) *simulatedPeriod {
	return &s.periods[due.Sub(s.begin)/simulatedJob.Period]
}

// verdictLog notes the periods that a log line reports as given up or skipped.
type verdictLog struct {
	slog.Handler
	s *simulation
}

func (verdictLog) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelWarn }
func (h verdictLog) WithAttrs([]slog.Attr) slog.Handler             { return h }

func (h verdictLog) Handle(_ context.Context, r slog.Record) error {
	times := map[string]time.Time{}
	r.Attrs(func(a slog.Attr) bool {
		if a.Value.Kind() == slog.KindTime {
			times[a.Key] = a.Value.Time()
		}
		return true
	})
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	switch r.Message {
	case "fencedlock: this replica has given up a period":
		h.s.period(times["due"]).logged = true
	case "fencedlock: this replica has skipped periods":
		for due := times["from"]; due.Before(times["until"]); due = due.Add(simulatedJob.Period) {
			h.s.period(due).logged = true
		}
	}
	return nil
}

// restart stops replica i if it runs, and starts it again.
func (s *simulation) restart(i int) {
	s.stop(i)
	l := s.d.locker(s.t, Options{Logger: slog.New(verdictLog{s: s})})
	ctx, cancel := context.WithCancel(s.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		err := l.Every(ctx, "r", simulatedJob, nil, func(ctx context.Context, f fencedstore.Fence, due time.Time) error {
			own, _ := fencedstore.LeaseOf(ctx, f).(lockLease)
			return s.run(ctx, own.lock, due)
		})
		if !errors.Is(err, context.Canceled) {
			s.t.Errorf("got %v, want context.Canceled", err)
		}
	})
	s.stops[i] = func() {
		cancel()
		wg.Wait()
		_ = l.Close()
	}
}

func (s *simulation) stop(i int) {
	if s.stops[i] != nil {
		s.stops[i]()
	}
}

func (s *simulation) run(ctx context.Context, k *Lock, due time.Time) error {
	s.mu.Lock()
	p := s.period(due)
	p.runs++
	if s.period(due.Add(simulatedJob.Period)).runs > 0 {
		s.t.Errorf("the period %v runs after the next one", due)
	}
	fault := p.fault
	if p.runs > 1 && fault != alwaysFails {
		fault = ""
	}
	s.mu.Unlock()
	switch fault {
	case runFails, alwaysFails:
		return errBadItem
	case runPanics:
		panic(errBadItem)
	case runHangs:
		<-ctx.Done()
	case runCrashes:
		crash(k)
		pass(simulatedJob.Period / 2) // the lock expires, and the replica is back only later
		return ErrLost
	case runPauses:
		crash(k)
		pass(simulatedJob.Period * 5 / 2)
		return ErrLost
	default:
		select {
		case <-ctx.Done():
		case <-time.After(simulatedRun):
		}
	}
	if ctx.Err() == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		p.successes++
	}
	return nil
}

// play lets one period pass, and causes its fault.
func (s *simulation) play(due time.Time, fault simulatedFault, random *rand.Rand) {
	end := due.Add(simulatedJob.Period)
	if fault == allStopped {
		for i := range s.stops {
			s.stop(i)
		}
		pass(time.Until(end) + time.Second)
		for i := range s.stops {
			s.restart(i)
		}
		return
	}
	pass(time.Duration(random.Int64N(int64(simulatedRun))))
	switch fault {
	case deploy:
		for i := range s.stops {
			s.restart(i)
			pass(time.Second)
		}
	case redisFlushed:
		s.d.each((*backendtest.Memory).Wipe)
	case redisDown:
		s.d.fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
		pass(time.Duration(random.Int64N(int64(time.Minute))))
		s.d.fault(nil)
	default:
	}
	pass(time.Until(end) - time.Second)
}

func TestEveryLeavesNoPeriodWithoutASuccessOrALogLine(t *testing.T) {
	t.Parallel()
	count := 200
	if testenv.Full() {
		count = 1000
	}
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		random := rand.New(rand.NewPCG(1, 2))
		const calmEnd = 10 // periods in which the last faults play out
		s := &simulation{t: t, d: d, begin: time.Now(), periods: make([]simulatedPeriod, count+calmEnd)}
		for i := 1; i < count; i += 2 {
			s.periods[i].fault = simulatedFaults[random.IntN(len(simulatedFaults))]
		}
		for i := range s.stops {
			s.restart(i)
		}
		for i := range count + calmEnd/2 {
			s.play(s.begin.Add(time.Duration(i)*simulatedJob.Period), s.periods[i].fault, random)
		}
		for i := range s.stops {
			s.stop(i)
		}

		var missed, repeated int
		for i, p := range s.periods[:count] {
			switch {
			case p.successes == 0 && !p.logged:
				t.Errorf("period %d (%s) has neither a success nor a log line", i, p.fault)
			case p.successes == 0 && p.fault != alwaysFails:
				t.Errorf("period %d (%s) has no success", i, p.fault)
			case p.successes == 0:
				missed++
			case p.successes > 1 && p.fault != redisFlushed && p.fault != redisDown:
				t.Errorf("period %d (%s) has %d successes, although Redis has lost nothing", i, p.fault, p.successes)
			case p.successes > 1:
				repeated++
			}
		}
		t.Logf("of %d periods, %d could not succeed, and %d have succeeded twice", count, missed, repeated)
	})
}

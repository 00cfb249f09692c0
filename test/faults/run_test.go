package faults_test

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/test/faults"
)

// recoverWithin is how soon after the last fault or command every worker must write again, and
// every resource must be written. Recovery normally takes about one TTL.
const recoverWithin = 30 * time.Second

// faultRun is one test run: it starts workers, injects faults, and checks the recorded history.
type faultRun struct {
	*testing.T
	seed      uint64
	length    time.Duration
	resources []string
	history   faults.History
	faults    []faults.Fault
	last      *faults.Fault // optional; runs after all planned faults
	setup     faultSetup    // shared by all workers
	dataNodes []string      // addresses of all Sentinel or Cluster data nodes
	paths     []faults.Path // the ways to write that the run must cover

	witness  *witness
	operator *operator
	workers  map[string]*faultProcess
}

type faultProcess struct {
	*testenv.Child
	heard   sync.WaitGroup
	lastErr error // why reading the worker's output ended; valid after heard.Wait
	odd     bool  // may be cut off for good, so it need not recover
}

// newFaultRun returns a run that is configured by FENCED_TEST_SEED and FENCED_TEST_FAULTS.
func newFaultRun(t *testing.T) *faultRun {
	t.Helper()
	r := &faultRun{
		T: t, seed: rand.Uint64N(1 << 32), length: 10 * time.Second,
		resources: []string{"north", "south"}, workers: map[string]*faultProcess{},
	}
	if text := os.Getenv("FENCED_TEST_SEED"); text != "" {
		seed, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("FENCED_TEST_SEED: %v", err)
		}
		r.seed = seed
	}
	if text := os.Getenv("FENCED_TEST_FAULTS"); text != "" {
		length, err := time.ParseDuration(text)
		if err != nil || length <= 0 {
			t.Fatalf("FENCED_TEST_FAULTS=%s: want a time, such as 60s", text)
		}
		r.length = length
	}
	r.setup.Seed, r.setup.Resources = r.seed, r.resources
	r.setup.Loops = 2
	t.Cleanup(r.sayHowToRepeat)
	return r
}

func (r *faultRun) names() []string { return append(slices.Clone(r.resources), leaderResource) }

func (r *faultRun) harm(list ...faults.Fault) { r.faults = append(r.faults, list...) }

func (r *faultRun) start(name string, change func(*faultSetup)) *faultProcess {
	r.Helper()
	s := r.setup
	s.Name = name
	if change != nil {
		change(&s)
	}
	p := &faultProcess{Child: faultWorkerRole.Start(r, s)}
	p.heard.Go(func() {
		for {
			var o faults.Op
			p.lastErr = p.TryReceive(&o)
			if p.lastErr != nil { // a kill may cut the last message short
				return
			}
			r.history.Record(o)
		}
	})
	r.workers[name] = p
	return p
}

// crewSize is three, so that one worker can wait while one holds the lock and one is paused.
const crewSize = 3

// crew starts all participants of a run, including crewSize workers that faults pause and kill. If
// change is not nil, it adjusts the setup of worker i.
func (r *faultRun) crew(change func(i int, s *faultSetup)) {
	r.Helper()
	first := r.setup
	if change != nil {
		change(0, &first)
	}
	r.addOperator(first)
	r.startWitness(first)
	r.startSteady(first)
	for i := range crewSize {
		lane := fmt.Sprint("w", i)
		own := r.setup
		own.Client = own.clientOf(i)
		r.expectPaths(own)
		life := 0
		start := func() *faultProcess {
			life++
			return r.start(fmt.Sprint(lane, ".", life), func(s *faultSetup) {
				s.Client = own.Client
				s.Campaigns = true
				if change != nil {
					change(i, s)
				}
			})
		}
		p := start()
		r.harm(
			faults.Fault{
				Name: "pause " + lane, Lane: lane, Longest: long,
				Begin: func() { p.Pause(r) }, End: func() { p.Resume(r) },
			},
			faults.Fault{
				Name: "kill " + lane, Lane: lane,
				Begin: func() {
					p.Kill(r)
					p.heard.Wait()
					for name, other := range r.workers {
						if other == p {
							delete(r.workers, name)
						}
					}
					p = start()
				},
			},
		)
	}
}

// startSteady starts a worker that is never killed, so its connection pools must recover from every
// fault of the run. It claims through a separate database handle.
func (r *faultRun) startSteady(setup faultSetup) {
	r.Helper()
	setup.Name = "steady"
	setup.Client = setup.clientOf(int(r.seed % crewSize))
	setup.ClaimHandle = true
	setup.Loops = 1
	r.start(setup.Name, func(s *faultSetup) { *s = setup })
}

// run injects the faults, checks that the workers recover without a restart, and stops them.
func (r *faultRun) run() {
	r.Helper()
	length := r.length
	if r.last != nil {
		length -= r.last.Longest
	}
	steps := faults.Plan(r.seed, length, r.faults)
	faults.Run(r.Context(), steps, &r.history)
	r.operator.running.Wait()
	if r.last != nil {
		faults.Run(r.Context(), []faults.Step{{Fault: r.last}}, &r.history)
	}
	healed := time.Now()
	covered := len(r.paths) - len(r.history.Uncovered(r.paths))
	r.Logf("%d of %d paths were covered before the last fault ended", covered, len(r.paths))
	r.wantLife(healed, "the last fault")
	r.Logf("seed %d: %d faults, %v until everybody wrote again; %s", r.seed, len(steps), time.Since(healed).Round(time.Millisecond), r.counts())
	r.witness.awaitSuccess(healed)
	if missing := r.history.Unused(r.faults); len(missing) > 0 {
		r.Logf("there was no time for %q", missing)
	}
	r.wantLifeAfterEachAction()
	r.wantCoverage()
	r.stopWorkers()
}

// stopWorkers ends the workers, and waits for the rest of their histories.
func (r *faultRun) stopWorkers() {
	r.Helper()
	for _, p := range r.workers {
		p.CloseInput()
	}
	for name, p := range r.workers {
		if err := p.Wait(r, patience); err != nil {
			r.Errorf("worker %s: %v", name, err)
		}
		p.heard.Wait()
		if !errors.Is(p.lastErr, io.EOF) {
			r.Errorf("the history of worker %s is incomplete: %v", name, p.lastErr)
		}
	}
}

// wantLife waits for a new write to each resource and by each worker. It skips the workers that may
// be cut off for good (p.odd).
func (r *faultRun) wantLife(since time.Time, what string) {
	r.Helper()
	var workers []string
	for name, p := range r.workers {
		if !p.odd {
			workers = append(workers, name)
		}
	}
	r.wantWrites(since, what, workers)
}

// wantWrites waits until each given worker, and each resource, has a write after the given time.
func (r *faultRun) wantWrites(since time.Time, what string, workers []string) {
	r.Helper()
	for {
		idle := r.history.Idle(since, workers, r.names())
		if len(idle) == 0 {
			return
		}
		if time.Since(since) > recoverWithin {
			r.Errorf("%v have had no write in the %v since %s", idle, recoverWithin, what)
			r.tellLast(idle)
			return
		}
		rest(r.Context(), 20*time.Millisecond)
	}
}

func (r *faultRun) tellLast(idle []string) {
	r.Helper()
	const most = 10
	ops := r.history.Ops()
	for _, who := range idle {
		var last []string
		for _, o := range ops {
			if o.Who == who || o.Resource == who {
				last = append(last, o.String())
			}
		}
		r.Logf("the last of %s:\n%s", who, strings.Join(last[max(0, len(last)-most):], "\n"))
	}
}

func (r *faultRun) counts() string {
	h := &r.history
	return fmt.Sprintf("%d acquired, %d not; %d writes done, %d refused, %d failed, %d unknown, %d without an answer",
		h.Count(faults.Acquire, faults.Done), h.Count(faults.Acquire, faults.Failed)+h.Count(faults.Acquire, faults.Unknown)+h.Count(faults.Acquire, faults.Refused),
		h.Count(faults.Write, faults.Done), h.Count(faults.Write, faults.Refused), h.Count(faults.Write, faults.Failed),
		h.Count(faults.Write, faults.Unknown), h.Count(faults.Write, faults.Never))
}

// judge checks the workers' history against the writes that the store has accepted.
func (r *faultRun) judge(account faults.Account) {
	r.Helper()
	r.judgeOps(r.history.Ops(), account)
}

func (r *faultRun) judgeOps(ops []*faults.Op, account faults.Account) {
	r.Helper()
	const most = 3
	violations := faults.Judge(ops, account)
	for i, v := range violations {
		if i == most {
			r.Errorf("and %d more violations", len(violations)-most)
			break
		}
		r.Errorf("%s", r.history.Report(v))
	}
	if r.history.Count(faults.Write, faults.Done) == 0 {
		r.Error("nothing was written: the run shows nothing")
	}
}

func (r *faultRun) sayHowToRepeat() {
	r.Helper()
	if r.Failed() {
		r.Logf("FENCED_TEST_SEED=%d FENCED_TEST_FAULTS=%v go test -C test -run '^%s$' ./faults plans the same faults", r.seed, r.length, r.Name())
	}
}

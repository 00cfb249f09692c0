package silence_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"os"
	"runtime"
	"runtime/pprof"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestSweepOnPostgres(t *testing.T) {
	testenv.SkipIfShort(t)
	sweep(t, newPostgresSite(t), 96, pgxPool, pgxDriver, libPQ, libPQWithTLS, libPQTraced, libPQApart, bunDriver, goRedis)
}

func TestSweepOnMySQL(t *testing.T) {
	testenv.SkipIfShort(t)
	sweep(t, newMySQLSite(t), 48, mysqlDriver, mysqlApart)
}

// silence is a way in which a request can go unanswered.
type silence string

const (
	// stuckConnection holds back the request, but other connections still work. A cancel request
	// then reaches the server before the request that it should cancel.
	stuckConnection silence = "the connection is stuck"
	// lostRequest blocks all connections, including new ones, before the request arrives.
	lostRequest silence = "the host vanishes before it"
	// lostReply lets the request reach the server, but holds back all replies.
	lostReply silence = "the host vanishes after it"
)

// point is one test case: the connection goes silent at the job's nth request, counted from 1.
type point struct {
	kind    kind
	job     job
	request int
	silence silence
}

func (p point) String() string {
	return fmt.Sprintf("%s/%s/request %d/%s", p.kind.name, p.job.name, p.request, p.silence)
}

// concurrentPoints is how many cases run at once. It is high because they mostly wait.
const concurrentPoints = 48

// sweep runs each job many times, and makes the server stop answering at each request in turn.
// Without FENCED_TEST_FULL, it runs only a sample of these cases.
func sweep(t *testing.T, s site, sampleSize int, kinds ...kind) {
	t.Helper()
	// This leak check works only if no other test runs in parallel.
	goroutines := runtime.NumGoroutine()
	var points []point
	for _, k := range kinds {
		for _, j := range jobs {
			points = append(points, s.pointsOf(t, k, j)...)
		}
	}
	t.Logf("there are %d points", len(points))
	shuffle(t, points)
	if !testenv.Full() {
		points = points[:min(sampleSize, len(points))]
	}
	var running sync.WaitGroup
	slots := make(chan struct{}, concurrentPoints)
	for _, p := range points {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			t.Run(p.String(), func(t *testing.T) { s.try(t, p) })
		})
	}
	running.Wait()
	testenv.Eventually(t, patience, "all sessions have ended", func() bool { return s.query(t, s.sessions)[0][0] == "0" })
	awaitGoroutines(t, goroutines)
}

func shuffle(t *testing.T, points []point) {
	t.Helper()
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("FENCED_TEST_SEED"), "1"), 10, 64)
	must(t, err)
	t.Logf("FENCED_TEST_SEED=%d", seed)
	mathrand.New(mathrand.NewPCG(seed, 0)).Shuffle(len(points), func(i, j int) { points[i], points[j] = points[j], points[i] })
}

func awaitGoroutines(t *testing.T, want int) {
	t.Helper()
	defer func() {
		if runtime.NumGoroutine() > want {
			_ = pprof.Lookup("goroutine").WriteTo(t.Output(), 1)
		}
	}()
	testenv.Eventually(t, patience, "all goroutines have ended", func() bool { return runtime.NumGoroutine() <= want })
}

// pointsOf runs j without faults, and returns a test case for each request and kind of silence.
func (s site) pointsOf(t *testing.T, k kind, j job) (points []point) {
	t.Helper()
	var requests atomic.Int64
	count := func(t *testing.T) {
		t.Helper()
		proxy, c := s.prepare(t, k, j)
		if c == nil {
			return
		}
		proxy.OnRequest(func([]byte) {
			if !c.spared.Load() {
				requests.Add(1)
			}
		})
		defer proxy.OnRequest(nil)
		name := rand.Text()
		err := j.run(withPatience(t), c, name)
		if written := s.hasWrite(t, name); written != (err == nil) || (err != nil && !errors.Is(err, errChangedMind)) {
			t.Fatalf("got error %v, row written %t; want no error and the row, or errChangedMind and no row", err, written)
		}
	}
	t.Run(k.name+"/"+j.name, count)
	for request := 1; request <= int(requests.Load()); request++ {
		for _, how := range []silence{stuckConnection, lostRequest, lostReply} {
			points = append(points, point{k, j, request, how})
		}
	}
	return points
}

// prepare returns a client behind a proxy, or nil if that kind of client cannot run the job.
func (s site) prepare(t *testing.T, k kind, j job) (*testenv.Proxy, *client) {
	t.Helper()
	proxy, through := s.proxy(t, k)
	c := k.connect(t, through)
	// Cleanups run in reverse order. Reset the connections first, or a hung call blocks the rest.
	t.Cleanup(proxy.Refuse)
	if j.runsOn != nil && !j.runsOn(c) {
		return nil, nil
	}
	if j.isFirst {
		return proxy, c
	}
	if err := j.run(withPatience(t), c, rand.Text()); err != nil && !errors.Is(err, errChangedMind) {
		t.Fatal(err)
	}
	return proxy, c
}

// try runs one test case: the server stops answering at one request, and the job is cancelled. The
// job must then return, and release its lock.
func (s site) try(t *testing.T, p point) {
	t.Helper()
	proxy, c := s.prepare(t, p.kind, p.job)
	var requests atomic.Int64
	isPoint := func([]byte) bool { return !c.spared.Load() && requests.Add(1) == int64(p.request) }
	began, heal := silenceAt(t, proxy, p.silence, isPoint)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	name := rand.Text()
	result := start(func() error {
		defer cancel()
		return p.job.run(ctx, c, name)
	})
	cancelSoonAfter(ctx, began, cancel)
	err := await(t, result)

	// The lock must be free even while the database is not answering. Releasing it needs Redis,
	// though, so let Redis answer again.
	if p.kind.aboutRedis {
		heal()
	}
	s.wantFree(t, name)
	s.wantTrue(t, name, err)
	testenv.Eventually(t, patience, "the connections are back", func() bool { return c.inUse() == 0 })

	heal()
	next := rand.Text()
	must(t, underDo(transaction)(withPatience(t), c, next))
	s.wantTrue(t, next, nil)
}

// silenceAt makes the proxy go silent at the first request that matches, and then closes began.
func silenceAt(t *testing.T, proxy *testenv.Proxy, how silence, matches func(request []byte) bool) (began <-chan struct{}, heal func()) {
	t.Helper()
	matched := make(chan struct{})
	healed := make(chan struct{})
	var hasBegun atomic.Bool
	proxy.OnRequest(func(request []byte) {
		if !matches(request) || hasBegun.Swap(true) {
			return
		}
		switch how {
		case stuckConnection:
		case lostRequest:
			proxy.Cut()
		case lostReply:
			proxy.CutReplies()
		}
		close(matched)
		if how != lostReply {
			<-healed
		}
	})
	heal = sync.OnceFunc(func() {
		proxy.OnRequest(nil)
		close(healed)
		proxy.Heal()
	})
	t.Cleanup(heal)
	return matched, heal
}

// cancelSoonAfter calls cancel 100 ms after began is closed, which gives the server time to execute
// the request. It stops waiting if ctx ends.
func cancelSoonAfter(ctx context.Context, began <-chan struct{}, cancel func()) {
	select {
	case <-began:
	case <-ctx.Done():
	}
	select {
	case <-time.After(100 * time.Millisecond):
	case <-ctx.Done():
	}
	cancel()
}

// wantFree checks that another client can lock name. After that, the store refuses late writes of
// the previous holder, so the table is safe to check.
func (s site) wantFree(t *testing.T, name string) {
	t.Helper()
	rival := s.rival.connect(t, s.direct())
	err := rival.locker.Do(withPatience(t), name, nil, func(context.Context, fencedstore.Fence) error { return nil })
	if err != nil {
		t.Fatalf("a rival does not get the name: %v", err)
	}
}

// wantTrue checks that err, the result of a job, agrees with whether its row was written.
func (s site) wantTrue(t *testing.T, name string, err error) {
	t.Helper()
	written := s.hasWrite(t, name)
	isAboutRelease := errors.Is(err, fencedlock.ErrUnavailable) || errors.Is(err, fencedlock.ErrLost)
	switch {
	case err == nil && !written:
		t.Error("the job has succeeded, but its row is missing")
	case err == nil, isAboutRelease:
	case written && !errors.Is(err, fencedstore.ErrUnknownOutcome):
		t.Errorf("the row is written, but the job has failed for certain: %v", err)
	case !errors.Is(err, context.Canceled) && !errors.Is(err, errChangedMind):
		t.Errorf("got %v, want an error that matches the context's", err)
	}
}

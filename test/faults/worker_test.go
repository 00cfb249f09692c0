package faults_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/test/faults"
)

var faultWorkerRole = testenv.Role[faultSetup]{Name: "worker", Run: runFaultWorker}

// faultTTL is the TTL of the workers' locks. It is short, so that locks expire during faults.
const faultTTL = 400 * time.Millisecond

const (
	acquireWithin = 3 * time.Second
	writeWithin   = 2 * time.Second // one attempt of a write
	settleWithin  = 6 * time.Second // all attempts of a write
)

type faultSetup struct {
	Name string
	Seed uint64
	// Redis lists the server addresses. If they are sentinels, Master is the master's name.
	Redis   []string
	Master  string
	Cluster bool
	// Quorum says that the Redis servers are the independent nodes of a quorum.
	Quorum bool
	// One of Postgres, MySQL and S3 is the store.
	Postgres string // a URL
	MySQL    string // a DSN
	S3       s3Setup
	Client   faults.Client
	// SendsCancelRequests says that a pgx pool asks the server to cancel when a context ends.
	SendsCancelRequests bool
	// RepeatsJobs says that the worker runs repeatJobs instead of takeLocks.
	RepeatsJobs bool
	// Protected says that the table must refuse writes without a fence.
	Protected bool
	Resources []string
	// ClaimHandle says that claims use a separate database handle.
	ClaimHandle bool
	// Campaigns says that the process also runs a candidate for the leadership.
	Campaigns bool
	// Loops is how many goroutines take locks. They share a Locker, so that locks are also handed
	// over within the process.
	Loops int
}

// faultWorker locks, reads and writes until it is stopped. It reports each operation and its result
// to the parent process.
type faultWorker struct {
	faultSetup
	locker *fencedlock.Locker
	store  register
	parent *testenv.Parent
	ops    atomic.Int64
	values atomic.Int64

	mu      sync.Mutex
	covered map[faults.Path]bool
}

// runFaultWorker is the main function of a worker process. It returns when stdin is closed.
func runFaultWorker(t *testing.T, s faultSetup, parent *testenv.Parent) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		parent.Wait()
		cancel()
	}()
	var running sync.WaitGroup
	start := func(name string, ttl time.Duration, run func(*faultWorker, context.Context) error) {
		w := &faultWorker{faultSetup: s, parent: parent, covered: map[faults.Path]bool{}}
		w.Name = name
		running.Go(func() {
			err := w.open(ctx, ttl)
			if err == nil {
				err = run(w, ctx)
			}
			if ctx.Err() == nil {
				t.Errorf("%s has ended early, with %v", name, err)
			}
		})
	}
	if s.RepeatsJobs {
		start(s.Name, 2*jobDeadline, (*faultWorker).repeatJobs)
	} else {
		start(s.Name, faultTTL, (*faultWorker).takeLocks)
	}
	if s.Campaigns {
		start(s.Name+"-leader", leaderTTL, (*faultWorker).campaign)
	}
	running.Wait()
}

func (w *faultWorker) takeLocks(ctx context.Context) error {
	var loops sync.WaitGroup
	for i := range w.Loops {
		r := w.newRand(i)
		loops.Go(func() {
			for ctx.Err() == nil {
				if err := w.tenure(ctx, r); err != nil {
					testenv.Backoff(ctx)
				}
			}
		})
	}
	loops.Wait()
	return ctx.Err()
}

// newRand returns a reproducible random source for one of the worker's loops.
func (w *faultWorker) newRand(loop int) *rand.Rand {
	hash := fnv.New64a()
	_, _ = fmt.Fprint(hash, w.Name, loop)
	return rand.New(rand.NewPCG(w.Seed, hash.Sum64()))
}

// open creates the store and the Locker. It retries the store, because its server may be down.
func (w *faultWorker) open(ctx context.Context, ttl time.Duration) (err error) {
	for {
		w.store, err = w.newRegister(ctx)
		if err == nil || !testenv.Backoff(ctx) {
			break
		}
	}
	if err != nil {
		return err
	}
	w.locker, err = w.newLocker(w.clients(), &fencedlock.Options{
		TTL: ttl, Label: w.Name, Stores: []fencedstore.Claimer{w.store.claimer()},
	})
	return err
}

// clients returns one client with default options, or one for each node of a quorum.
func (s faultSetup) clients() (clients []redis.UniversalClient) {
	perClient := len(s.Redis)
	if s.Quorum {
		perClient = 1
	}
	for addrs := range slices.Chunk(s.Redis, perClient) {
		clients = append(clients, redis.NewUniversalClient(&redis.UniversalOptions{Addrs: addrs, MasterName: s.Master, IsClusterMode: s.Cluster}))
	}
	return clients
}

func (s faultSetup) newLocker(clients []redis.UniversalClient, opts *fencedlock.Options) (*fencedlock.Locker, error) {
	if s.Quorum {
		return fencedlock.NewQuorum(clients, opts)
	}
	return fencedlock.New(clients[0], opts)
}

func (w *faultWorker) begin(o faults.Op) *faults.Op {
	o.Who, o.ID = w.Name, int(w.ops.Add(1))
	o.Began = time.Now()
	w.parent.Send(&o)
	return &o
}

// beginWrite reports the start of a write of a new, unique value. saw is the value last read.
func (w *faultWorker) beginWrite(path faults.Path, f fencedstore.Fence, saw string) *faults.Op {
	o := opUnder(faults.Write, f)
	o.Path = path
	o.Saw = saw
	o.Value = fmt.Sprint(w.Name, "/", w.values.Add(1))
	return w.begin(o)
}

func (w *faultWorker) end(o *faults.Op, err error) { w.endAt(time.Now(), o, err) }

func (w *faultWorker) endAt(at time.Time, o *faults.Op, err error) {
	o.Ended = at
	o.Result = resultOf(err)
	if err != nil {
		o.Err = err.Error()
	}
	w.parent.Send(o)
	if o.Kind == faults.Write && o.Path.CoveredBy(o.Result) {
		w.markCovered(o.Path)
	}
}

func opUnder(kind faults.Kind, f fencedstore.Fence) faults.Op {
	return faults.Op{Kind: kind, Resource: f.Resource, Fence: f.ID, Holder: digest(f.Holder)}
}

func resultOf(err error) faults.Result {
	switch {
	case err == nil:
		return faults.Done
	case errors.Is(err, fencedstore.ErrUnknownOutcome):
		return faults.Unknown
	case errors.Is(err, fencedstore.ErrStale), errors.Is(err, fencedstore.ErrFenceReused),
		errors.Is(err, fencedstore.ErrNotClaimed), errors.Is(err, fencedstore.ErrNoFence):
		return faults.Refused
	default:
		return faults.Failed
	}
}

// digest returns a short hash of a holder token, so that the secret token is not logged.
func digest(holder string) string {
	sum := sha256.Sum256([]byte(holder))
	return fmt.Sprintf("%x", sum[:4])
}

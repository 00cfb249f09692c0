package s3compat_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

func stressTime(tb testing.TB) time.Duration {
	tb.Helper()
	return testenv.Soak(tb, 2*time.Second)
}

// oracle is a proxy directly in front of the server. It records every version of the register that
// the server accepts, even if the client never gets the reply.
type oracle struct {
	*s3test.Proxy

	fronts []*httptest.Server // the servers that lossy has started

	mu       sync.Mutex
	versions []accepted
	pending  sync.WaitGroup
	calm     atomic.Bool // if true, lossy injects no faults
}

type accepted struct {
	*register.Register
	values map[string]string
}

func newOracle(tb testing.TB, upstream string) *oracle {
	tb.Helper()
	o := &oracle{Proxy: s3test.NewProxy(tb, upstream)}
	o.Alter(func(r *s3test.Request, resp *s3test.Response) {
		if r.Method != http.MethodPut || !strings.HasSuffix(r.Path, "/register") || resp.Status != http.StatusOK {
			return
		}
		reg, err := register.Decode(r.Body)
		if err != nil {
			tb.Errorf("a register was written that cannot be read: %v", err)
			return
		}
		values := map[string]string{}
		for key, en := range reg.Entries {
			if en != nil && en.Inline() {
				values[key] = string(en.Value)
			}
		}
		o.mu.Lock()
		defer o.mu.Unlock()
		o.versions = append(o.versions, accepted{reg, values})
	})
	return o
}

// lossy starts an unreliable proxy in front of o, and returns its URL. It drops 12 % of the
// replies, and delivers 12 % of the requests only after resetting the connection.
func (o *oracle) lossy(tb testing.TB) string {
	tb.Helper()
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, in *http.Request) {
		dice := rand.IntN(100)
		if in.Method == http.MethodGet {
			dice *= 4 // fail GETs less often, because a read gives up after eight failures
		}
		switch {
		case o.calm.Load():
		case dice < 12:
			o.ServeHTTP(httptest.NewRecorder(), in)
			panic(http.ErrAbortHandler)
		case dice < 24:
			o.later(in)
			panic(http.ErrAbortHandler)
		}
		o.ServeHTTP(w, in)
	}))
	tb.Cleanup(srv.Close)
	o.fronts = append(o.fronts, srv)
	return srv.URL
}

func (o *oracle) later(in *http.Request) {
	body, err := io.ReadAll(in.Body)
	if err != nil {
		return
	}
	again := in.Clone(context.WithoutCancel(in.Context()))
	again.Body = io.NopCloser(bytes.NewReader(body))
	o.pending.Add(1)
	time.AfterFunc(rand.N(30*time.Millisecond), func() {
		defer o.pending.Done()
		o.ServeHTTP(httptest.NewRecorder(), again)
	})
}

// drain waits until all delayed requests are delivered.
func (o *oracle) drain() {
	// Close the proxies first, or a Store's background poll could add another request.
	for _, front := range o.fronts {
		front.Close()
	}
	o.pending.Wait()
}

type tally struct{ applied, refused, unknown, claims atomic.Int64 }

// holder simulates a process that repeatedly claims a new fence and writes until it is refused.
type holder struct {
	t     *testing.T
	s     [2]*s3compat.Store // two Stores, so that writes under one fence race
	next  *atomic.Int64      // source of fence IDs, shared by all holders
	tally *tally
	mu    sync.Mutex
	said  map[string]error // the result of each Put, by the value that it wrote
}

func (h *holder) run(ctx context.Context) {
	for ctx.Err() == nil {
		f := s3test.By(fencedstore.NewHolder(), h.next.Add(1))
		err := h.s[0].Claim(context.WithoutCancel(ctx), f)
		if errors.Is(err, fencedstore.ErrStale) {
			continue
		}
		if errors.Is(err, fencedstore.ErrUnknownOutcome) {
			h.unknown(err)
			continue
		}
		if err != nil {
			h.t.Errorf("claim: %v", err)
			return
		}
		h.tally.claims.Add(1)
		var wg sync.WaitGroup
		for _, s := range h.s {
			wg.Go(func() { h.tenure(ctx, s, f) })
		}
		wg.Wait()
	}
}

func (h *holder) tenure(ctx context.Context, s *s3compat.Store, f fencedstore.Fence) {
	for i := 0; i < 15 && ctx.Err() == nil; i++ {
		token := fencedstore.NewHolder()
		err := s.Put(context.WithoutCancel(ctx), f, "k", strings.NewReader(token), nil)
		h.mu.Lock()
		h.said[token] = err
		h.mu.Unlock()
		switch {
		case err == nil:
			h.tally.applied.Add(1)
		case errors.Is(err, fencedstore.ErrUnknownOutcome):
			h.unknown(err)
		case errors.Is(err, fencedstore.ErrStale):
			h.tally.refused.Add(1)
			return
		default:
			h.t.Errorf("put: %v", err)
			return
		}
	}
}

// unknown counts an ErrUnknownOutcome. The only acceptable cause is that too many later writes have
// pushed this one off the list of recent writes.
func (h *holder) unknown(err error) {
	h.tally.unknown.Add(1)
	if !strings.Contains(err.Error(), "more writes came since than the register remembers") {
		h.t.Errorf("unknown for another reason than the bound of the history: %v", err)
	}
}

// check compares the result of each Put with what the server really accepted.
func (o *oracle) check(t *testing.T, said map[string]error) {
	t.Helper()
	o.drain()
	o.mu.Lock()
	defer o.mu.Unlock()
	slices.SortFunc(o.versions, func(a, b accepted) int { return int(a.Seq - b.Seq) })
	applied := map[string]bool{}
	for i, v := range o.versions {
		applied[v.values["k"]] = true
		if v.Seq != int64(i)+1 {
			t.Fatalf("version %d is in place %d: a version was lost, or two were accepted", v.Seq, i+1)
		}
		if i > 0 && v.Fence < o.versions[i-1].Fence {
			t.Errorf("version %d has fence %d, the one before %d", v.Seq, v.Fence, o.versions[i-1].Fence)
		}
	}
	for token, err := range said {
		switch {
		case errors.Is(err, fencedstore.ErrUnknownOutcome):
		case err == nil && !applied[token]:
			t.Errorf("false applied: %s", token)
		case err != nil && applied[token]:
			t.Errorf("false not applied: %s: %v", token, err)
		}
	}
}

func TestStressOverALossyNetwork(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	s3test.BothServers(t, func(t *testing.T, srv s3test.Server) {
		t.Helper()
		o := newOracle(t, srv.URL)
		opts := &s3compat.Options{Prefix: s3test.FreshPrefix(), SettleTimeout: time.Minute}
		var next atomic.Int64
		var tally tally
		said := map[string]error{}
		holders := make([]*holder, 3)
		o.calm.Store(true) // inject no faults during Open
		for i := range holders {
			lossy := srv.Via(o.lossy(t))
			holders[i] = &holder{t: t, next: &next, tally: &tally, said: map[string]error{}}
			for j := range holders[i].s {
				holders[i].s[j] = s3test.Open(t, lossy, opts)
			}
		}
		o.calm.Store(false)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var wg sync.WaitGroup
		for _, h := range holders {
			wg.Go(func() { h.run(ctx) })
		}
		<-time.After(stressTime(t))
		testenv.Eventually(t, s3test.Within, "something is contended", func() bool {
			return tally.applied.Load() > 0 && tally.refused.Load() > 0 && tally.claims.Load() > 1
		})
		cancel()
		wg.Wait()
		for _, h := range holders {
			maps.Copy(said, h.said)
		}
		o.check(t, said)
		t.Logf("%d claims, %d puts applied, %d refused, %d unknown, %d versions",
			tally.claims.Load(), tally.applied.Load(), tally.refused.Load(), tally.unknown.Load(), len(o.versions))
		// Allow about 5 % unknown outcomes. A writer that lost a reply can look up its outcome only
		// in the last 64 commits.
		if unknown, applied := tally.unknown.Load(), tally.applied.Load(); unknown > 2+applied/20 {
			t.Errorf("%d outcomes stayed unknown beside %d that were applied", unknown, applied)
		}
	})
}

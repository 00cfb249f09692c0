package electors_test

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/leader"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// recipe campaigns in an election, and runs work for one term as the leader.
type recipe func(ctx context.Context, fencer *leader.Fencer, work workFunc) error

// failure is a fault that is injected into the first term of the first candidate.
type failure struct {
	name string
	// claim, if set, runs before each claim of the term, and can make the claim fail.
	claim func(s *scene, first bool) error
	// work, if set, runs instead of the leader's first call of its work function.
	work func(ctx context.Context, s *scene, f fencedstore.Fence) error
}

const blip = 300 * time.Millisecond

var errInjected = errors.New("injected failure")

var failures = []failure{
	{name: "a claim fails", claim: func(_ *scene, first bool) error {
		if first {
			return errInjected
		}
		return nil
	}},
	{name: "all claims of a term fail", claim: func(*scene, bool) error { return errInjected }},
	{name: "the elector is down for a confirmation", claim: func(s *scene, first bool) error {
		if first {
			s.outage(s.link.Refuse, blip)
		}
		return nil
	}},
	{name: "the store loses the claim", work: func(ctx context.Context, s *scene, f fencedstore.Fence) error {
		s.store.Store(memstore.New())
		return s.write(ctx, f)
	}},
	{name: "a late claim displaces the leader", work: func(ctx context.Context, s *scene, f fencedstore.Fence) error {
		late := fencedstore.Fence{Resource: f.Resource, ID: f.ID + 1e9, Holder: "deposed"}
		return errors.Join(s.store.Load().Claim(ctx, late), s.write(ctx, f))
	}},
	{name: "the work ends", work: func(context.Context, *scene, fencedstore.Fence) error { return nil }},
	{name: "the work fails", work: func(context.Context, *scene, fencedstore.Fence) error { return errInjected }},
	{name: "the context ends", work: func(ctx context.Context, s *scene, _ fencedstore.Fence) error {
		s.endTerm()
		return ctx.Err()
	}},
	{name: "the elector is down for the resignation", work: func(_ context.Context, s *scene, _ fencedstore.Fence) error {
		// Let the rival begin to campaign, so that the outage hits its connection too.
		<-time.After(blip)
		s.outage(s.link.Refuse, blip)
		return nil
	}},
	{name: "the term expires while the leader is idle", work: func(ctx context.Context, s *scene, _ fencedstore.Fence) error {
		s.outage(s.link.Cut, ttl*3/2)
		<-ctx.Done()
		return ctx.Err()
	}},
}

// scene is the state of one subtest: an election and its store.
type scene struct {
	link    *testenv.Proxy // between the candidates and the election server
	store   atomic.Pointer[memstore.Store]
	endTerm context.CancelFunc // ends the first candidate's first term
	tasks   sync.WaitGroup
	working atomic.Bool
}

func (s *scene) outage(begin func(), lasts time.Duration) {
	begin()
	s.tasks.Go(func() {
		<-time.After(lasts)
		s.link.Heal()
	})
}

func (s *scene) write(ctx context.Context, f fencedstore.Fence) error {
	return s.store.Load().Write(ctx, f, "plan", []byte("new"))
}

func (s *scene) work(ctx context.Context, f fencedstore.Fence) error {
	if err := s.write(ctx, f); err != nil {
		return err
	}
	s.working.Store(true)
	<-ctx.Done()
	return ctx.Err()
}

type claimFunc func(context.Context, fencedstore.Fence) error

func (c claimFunc) Claim(ctx context.Context, f fencedstore.Fence) error { return c(ctx, f) }

// fencer returns a Fencer on the scene's store. Each claim first calls before(), and fails if that
// hook returns an error.
func (s *scene) fencer(t *testing.T, before func() error) *leader.Fencer {
	t.Helper()
	fencer, err := leader.New("scheduler", []fencedstore.Claimer{claimFunc(func(ctx context.Context, f fencedstore.Fence) error {
		if err := before(); err != nil {
			return err
		}
		return s.store.Load().Claim(ctx, f)
	})}, &leader.Options{ClaimTimeout: ttl})
	must(t, err)
	return fencer
}

// recovers injects each failure into a leader, and checks that some candidate leads again. Each
// failure runs twice: with a single candidate, and with a rival.
func recovers(t *testing.T, elector func(*testing.T) string, candidate func(t *testing.T, addr, name string) recipe) {
	t.Helper()
	// The subtests mostly wait, so run them all at once, regardless of -parallel.
	var scenes sync.WaitGroup
	defer scenes.Wait()
	for _, f := range failures {
		for name, alone := range map[string]bool{"alone": true, "with a rival": false} {
			scenes.Go(func() {
				t.Run(f.name+", "+name, func(t *testing.T) {
					link, err := testenv.NewProxy(elector(t))
					must(t, err)
					t.Cleanup(func() { _ = link.Close() })
					election := rand.Text()
					first := candidate(t, link.Addr(), election)
					if alone {
						f.strike(t, link, first, nil)
					} else {
						// The failed leader stays idle and connected. Unless it has resigned, it
						// blocks the rival.
						f.strike(t, link, first, candidate(t, link.Addr(), election))
					}
				})
			})
		}
	}
}

// strike injects f into the first candidate's term, and waits until a leader writes. rival may be
// nil.
func (f failure) strike(t *testing.T, link *testenv.Proxy, first, rival recipe) {
	t.Helper()
	s := &scene{link: link}
	s.store.Store(memstore.New())
	defer s.tasks.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	healthy := s.fencer(t, func() error { return nil })
	keepCampaigning := func(r recipe) {
		campaign(ctx, func(ctx context.Context) error { return r(ctx, healthy, s.work) })
	}

	claims, runs := 0, 0
	failing := s.fencer(t, func() error {
		claims++
		if claims == 1 && rival != nil {
			s.tasks.Go(func() { keepCampaigning(rival) })
		}
		if f.claim == nil {
			return nil
		}
		return f.claim(s, claims == 1)
	})
	term, endTerm := context.WithCancel(ctx)
	defer endTerm()
	s.endTerm = endTerm
	s.tasks.Go(func() {
		// Retry until elected, because a server that has just started may reject a candidate.
		for claims == 0 && testenv.Backoff(term) {
			_ = first(term, failing, func(ctx context.Context, fence fencedstore.Fence) error {
				runs++
				if runs == 1 && f.work != nil {
					return f.work(ctx, s, fence)
				}
				return s.work(ctx, fence)
			})
		}
		if rival == nil {
			keepCampaigning(first)
		}
	})
	testenv.Eventually(t, 10*ttl, "some candidate works", s.working.Load)
}

// nestedNamesHaveALeaderEach checks that "billing" and "billing/eu" are separate elections,
// although etcd and ZooKeeper treat names as paths.
func nestedNamesHaveALeaderEach(t *testing.T, candidate func(name string) recipe) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	fencer, err := leader.New("r", []fencedstore.Claimer{memstore.New()}, nil)
	must(t, err)
	elected := errors.New("elected")
	err = candidate("billing/eu")(ctx, fencer, func(ctx context.Context, _ fencedstore.Fence) error {
		return candidate("billing")(ctx, fencer, func(context.Context, fencedstore.Fence) error { return elected })
	})
	if !errors.Is(err, elected) {
		t.Errorf("got %v, want a leader of billing beside that of billing/eu", err)
	}
}

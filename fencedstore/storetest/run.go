package storetest

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// Harness makes the stores that are tested. Only New is required.
type Harness struct {
	// New returns an empty store that shares nothing with any other. New must register any teardown
	// with tb.Cleanup.
	New func(tb testing.TB) fencedstore.Store
	// Reopen returns another handle on the state of s, ideally through another process or
	// connection. If Reopen is nil, the cases that need a second handle are skipped, and the
	// concurrent cases use only s, so they find fewer races.
	Reopen func(tb testing.TB, s fencedstore.Store) fencedstore.Store
	// LoseReply returns another handle on the same data as s. The handle's next Write or Claim
	// takes effect, but the reply is lost. After that call, the handle behaves like s. If LoseReply
	// is nil, the cases that need it are skipped.
	LoseReply func(tb testing.TB, s fencedstore.Store) fencedstore.Store
	// Skip lists the cases to skip: each key is a case's name, and its value is the reason. An
	// unknown name fails the test.
	Skip map[string]string
	// Parallel lets the cases run side by side.
	Parallel bool
	// Reports enables a test of the store's calls to [fencedstore.ReportWrite]. The store must call
	// it once for each write that is refused or whose reply is lost, and never for a claim.
	// It must also refuse the writes that [fencedstore.CheckSpent] refuses.
	Reports bool

	// Each field below enables one optional case.

	// NilContext declares that Claim, Write and Read reject a nil context. It enables the case
	// "nil-context-is-invalid".
	NilContext bool
	// ReadOnly returns a handle on the state of s, possibly s itself, whose backend rejects every
	// Write and Claim, as a replica does. s is not used again before restore is called. ReadOnly
	// enables the case "rejected-write-is-a-plain-failure".
	ReadOnly func(tb testing.TB, s fencedstore.Store) (readOnly fencedstore.Store, restore func())
	// Interrupt returns another handle on the same data as s. When that handle's next Write has
	// reached the backend, your implementation must:
	//  1. Call meanwhile, which uses s, and wait for it to return.
	//  2. If the client can retry, provoke a retry, for example by dropping the connection or
	//     redirecting.
	//
	// Interrupt enables the case "applied-write-is-not-refused".
	Interrupt func(tb testing.TB, s fencedstore.Store, meanwhile func()) fencedstore.Store
	// Forget enables the case "forgotten-holders-stay-refused". Your implementation must:
	//  1. Make all marks in s old enough to be removed.
	//  2. Call the store's Forget method, and return its results.
	//
	// The case's fence IDs are timestamps from two days ago, in Unix microseconds.
	Forget func(tb testing.TB, s fencedstore.Store) (int64, error)
	// Check enables the case "unsafe-setting-reaches-check". Your implementation must:
	//  1. Set up a backend.
	//  2. If unsafe is true, misconfigure it so that a stale holder could be accepted again.
	//  3. Run the store's health check, and return an error if it fails or reports a finding.
	Check func(tb testing.TB, unsafe bool) error
}

// Env gives a [Case] its stores. [Run] builds it from a [Harness].
type Env interface {
	// New returns an empty store that shares nothing with any other.
	New() fencedstore.Store
	// Reopen returns another handle on the state of s, or false if the Env does not support that.
	Reopen(s fencedstore.Store) (fencedstore.Store, bool)
	// LoseReply returns another handle on the same data as s. The handle's next Write or Claim
	// takes effect, but the reply is lost. LoseReply returns false if the Env does not support
	// this.
	LoseReply(s fencedstore.Store) (fencedstore.Store, bool)
}

// ErrSkip is returned by a case that needs a feature which its [Env] lacks.
var ErrSkip = errors.New("storetest: the harness cannot show this")

// CaseTimeout is the timeout of each case's context in [Run]. A case fails if a call to the store
// is still running 10 s after the timeout.
const CaseTimeout = time.Minute

const hangTimeout = 10 * time.Second

// Run tests the stores of h, with one subtest for each of [Cases] and for each
// case that a field of h turns on.
func Run(t *testing.T, h Harness) {
	t.Helper()
	cases := slices.Concat(Cases(), optionalCases())
	if h.New == nil {
		t.Fatal("storetest: the harness has no New")
	}
	for name := range h.Skip {
		if !slices.ContainsFunc(cases, func(c Case) bool { return c.Name == name }) {
			t.Errorf("storetest: Skip names %q, which is no case", name)
		}
	}
	if h.Reports {
		t.Run("reports", func(t *testing.T) { testReports(t, h) })
	}
	for _, c := range cases {
		t.Run(c.Name, func(t *testing.T) {
			if h.Parallel {
				t.Parallel()
			}
			if reason, ok := h.Skip[c.Name]; ok {
				t.Skip(reason)
			}
			report(t, c, runWithTimeout(t.Context(), CaseTimeout, hangTimeout, c, harnessEnv{t, h}))
		})
	}
}

func report(tb testing.TB, c Case, err error) {
	tb.Helper()
	switch {
	case err == nil:
	case errors.Is(err, ErrSkip):
		tb.Skip(err)
	default:
		tb.Fatalf("%s\nThe rule: %s", err, c.Rule)
	}
}

// runWithTimeout runs c with a context that ends after timeout. If c is still running after timeout
// plus grace, it abandons c and returns an error with all goroutine stacks.
func runWithTimeout(ctx context.Context, timeout, grace time.Duration, c Case, e Env) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done) // runs even if the harness calls tb.Fatal or tb.Skip
		err = c.Run(ctx, e)
	}()
	hung := time.NewTimer(timeout + grace)
	defer hung.Stop()
	select {
	case <-done:
		return err
	case <-hung.C:
		stacks := make([]byte, 1<<20)
		return fmt.Errorf("%s did not return: a call of the store ignored its context\n%s", c.Name, stacks[:runtime.Stack(stacks, true)])
	}
}

type harnessEnv struct {
	tb testing.TB
	h  Harness
}

// New implements [Env].
func (e harnessEnv) New() fencedstore.Store { return e.h.New(e.tb) }

// Reopen implements [Env].
func (e harnessEnv) Reopen(s fencedstore.Store) (fencedstore.Store, bool) {
	if e.h.Reopen == nil {
		return nil, false
	}
	return e.h.Reopen(e.tb, s), true
}

// LoseReply implements [Env].
func (e harnessEnv) LoseReply(s fencedstore.Store) (fencedstore.Store, bool) {
	if e.h.LoseReply == nil {
		return nil, false
	}
	return e.h.LoseReply(e.tb, s), true
}

package quorum

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
)

func TestQuarantineTellsRestartsWhateverTheServersClockSays(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const wait = 10 * time.Second
		f := backendtest.NewMemory()
		now := clock.New()
		votes := func(g *quarantine) bool {
			t.Helper()
			err := g.check(t.Context(), now().Mono)
			if _, waits := errors.AsType[*QuarantineError](err); err != nil && !waits {
				t.Fatal(err)
			}
			return err == nil
		}
		old := newQuarantine(f, wait, now, func() {})
		if !votes(old) {
			t.Error("a server that has been up for a day does not vote")
		}
		f.Restart()
		fresh := newQuarantine(f, wait, now, func() {})
		if votes(old) || votes(fresh) {
			t.Error("a server that has just restarted votes")
		}
		f.ClockAhead = time.Hour // the clock jumps, which inflates the uptime
		f.Reconnect()            // the client reads the uptime again
		if votes(old) {
			t.Error("a clock that was set lets a server vote that was known before")
		}
		<-time.After(wait - time.Second)
		if votes(old) || votes(fresh) {
			t.Error("it votes a second too early")
		}
		<-time.After(time.Second)
		if !votes(old) {
			t.Error("it does not vote when it may")
		}
		old.markSeen()
		f.Restart()
		if votes(old) {
			t.Error("a clock that is wrong when the server starts lets it vote, although its predecessor was heard")
		}
	})
}

func TestFirstQuestionToAServerThatHasBeenUpForLongCounts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, now := backendtest.NewMemory(), clock.New()
		g := newQuarantine(slowToIdentify{f}, 10*time.Second, now, func() {})
		if err := g.check(t.Context(), now().Mono); err != nil {
			t.Error(err)
		}
	})
}

type slowToIdentify struct{ backend.Voter }

func (v slowToIdentify) Identify(ctx context.Context) (backend.Identity, error) {
	<-time.After(time.Millisecond)
	return v.Voter.Identify(ctx)
}

// hangsOnce is a Voter whose first Identify ignores its context, as a hung token service does.
type hangsOnce struct {
	backend.Voter
	hung  atomic.Bool
	until <-chan struct{}
}

func (v *hangsOnce) Identify(ctx context.Context) (backend.Identity, error) {
	if !v.hung.Swap(true) {
		<-v.until
	}
	return v.Voter.Identify(ctx)
}

func TestQuestionThatNeverReturnsStopsNoLaterVote(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		voter := &hangsOnce{Voter: backendtest.NewMemory(), until: t.Context().Done()}
		g := newQuarantine(voter, 10*time.Second, clock.New(), func() {})
		check := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return g.check(ctx, g.now().Mono)
		}
		first := make(chan error, 1)
		go func() { first <- check() }()
		<-time.After(time.Minute)
		if err := check(); err != nil {
			t.Fatalf("the next check: %v", err)
		}
		if err := <-first; !backend.IsTransient(err) || backend.MaybeApplied(err) {
			t.Errorf("the first check: got %v, want a transient error without an effect", err)
		}
	})
}

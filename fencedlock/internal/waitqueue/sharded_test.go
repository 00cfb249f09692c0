package waitqueue

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/fencedlock/internal/task"
)

// listening sets up a listener with one subscribed waiter, w. The returned function say() publishes
// messages to w, and returns the resulting wake-up, or nil.
func listening(t *testing.T) (b *backendtest.Sharded, s *shardedListener, w *inbox, say func(texts ...string) *backend.Grant) {
	t.Helper()
	b = &backendtest.Sharded{Memory: backendtest.NewMemory(), Server: "old"}
	s, w = newShardedListener(b, clock.New(), task.NewGroup()), newInbox(backendtest.Keys("r").Lock, "h")
	if !s.register(t.Context(), w) || s.waker(w) != "#"+s.id {
		t.Fatal("it does not listen")
	}
	return b, s, w, func(texts ...string) *backend.Grant {
		for _, text := range texts {
			b.Conns[len(b.Conns)-1].Events <- backend.Event{Kind: backend.Message, Payload: text, Channel: w.topic.channel}
		}
		synctest.Wait()
		select {
		case g := <-w.wakeUps:
			return &g
		default:
			return nil
		}
	}
}

func TestTopicBelievesAGrantAfterAQuestion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, s, _, say := listening(t)
		if g := say(backend.PresenceCheck, "h 5 7"); g == nil || g.FenceID != 5 || g.Reserved != 7 {
			t.Errorf("woken by %+v", g)
		}
		if g := say("h 6"); g == nil || g.FenceID != 0 {
			t.Errorf("woken by %+v without a question, want a reason to ask", g)
		}
		if g := say(backend.PresenceCheck, "another 7", backend.PresenceCheck, "h 8"); g == nil || g.FenceID != 8 {
			t.Errorf("woken by %+v", g)
		}
		s.close()
	})
}

// Before Redis grants a lock, it publishes a presence check to find the waiter. Two checks in a row
// mean that the primary cannot see the subscription, as after a failover. The listener must then
// resubscribe on the new primary.
func TestTopicThatIsPassedOverTwiceIsOpenedElsewhere(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, s, w, say := listening(t)
		name := w.topic.channel
		if g := say(backend.PresenceCheck); g != nil || b.Reloads > 0 {
			t.Errorf("one question: woken by %+v", g)
		}
		if g := say(backend.PresenceCheck); g == nil || g.FenceID != 0 {
			t.Errorf("two questions: woken by %+v, want a reason to ask", g)
		}
		old := b.Conns[0]
		if len(old.Left) != 1 || old.Left[0] != name || b.Reloads != 1 || s.subscribed(w.topic.key) {
			t.Errorf("left %q, refreshed %d times", old.Left, b.Reloads)
		}
		s.resubscribe(t.Context(), w)
		synctest.Wait()
		if len(old.Joined) != 1 {
			t.Errorf("it has gone back at once, by %q", old.Joined)
		}
		b.Server = "new"
		s.resubscribe(t.Context(), w)
		synctest.Wait()
		if len(b.Conns) != 2 || len(b.Conns[1].Joined) != 1 || !s.subscribed(w.topic.key) {
			t.Errorf("it does not listen at the new server: %d", len(b.Conns))
		}
		s.close()
	})
}

// Waiters share one Pub/Sub connection. A waiter that subscribes with a cancelled context must not
// break it for the others.
func TestCallerWithoutTimeLeavesTheOthersTheirConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, s, w, say := listening(t)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		late := newInbox(backendtest.Keys("another").Lock, "late")
		s.register(ctx, late)
		s.unregister(late)
		synctest.Wait()
		if !s.subscribed(w.topic.key) || len(b.Conns) != 1 {
			t.Fatal("the connection was broken")
		}
		if g := say(backend.PresenceCheck, "h 5"); g == nil || g.FenceID != 5 {
			t.Errorf("woken by %+v", g)
		}
		s.close()
	})
}

// The listener unsubscribes because it suspects a failover, but no new primary appears. After a
// delay, it must resubscribe on the old server.
func TestTopicIsOpenedAgainWhereItWasIfThatIsAllThatIsKnown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, s, w, say := listening(t)
		say(backend.PresenceCheck, backend.PresenceCheck)
		<-time.After(resubscribeDelay)
		s.resubscribe(t.Context(), w)
		synctest.Wait()
		if old := b.Conns[0]; len(b.Conns) > 1 && len(b.Conns[1].Joined) != 1 || len(b.Conns) == 1 && len(old.Joined) != 2 {
			t.Errorf("it does not listen again: %q", old.Joined)
		}
		if g := say(backend.PresenceCheck, "h 9"); g == nil {
			t.Error("it hears nothing")
		}
		s.close()
	})
}

// go-redis may reconnect in order to unsubscribe, and the login may hang.
func TestStuckUnsubscribeStopsNoLaterWakeUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, s, w, say := listening(t)
		defer s.close()
		b.Conns[0].Stuck = true
		say(backend.PresenceCheck, backend.PresenceCheck) // makes the listener unsubscribe
		<-time.After(2 * s.timeout)
		s.resubscribe(t.Context(), w)
		synctest.Wait()
		if g := say(backend.PresenceCheck, "h 5"); g == nil || g.FenceID != 5 {
			t.Errorf("woken by %+v, want fence 5", g)
		}
	})
}

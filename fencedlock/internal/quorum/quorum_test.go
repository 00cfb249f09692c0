package quorum

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
)

func newTestQuorum(t *testing.T) (*Quorum, []*backendtest.Memory) {
	t.Helper()
	nodes := []*backendtest.Memory{backendtest.NewMemory(), backendtest.NewMemory(), backendtest.NewMemory()}
	members := []Member{{"a", nodes[0]}, {"b", nodes[1]}, {"c", nodes[2]}}
	q := New(members, Config{Timeouts: backendtest.Timeouts, TTL: 30 * time.Second, Clock: clock.New(), Logger: slog.New(slog.DiscardHandler)})
	t.Cleanup(q.Close)
	return q, nodes
}

func withdrawAtFirst(q *Quorum, c *backendtest.Call, upTo int64, recheck bool) {
	owner := c.Ref().Owner
	owner.Session = q.NewSession()
	q.nodes[0].withdrawer.add(owner, c.TTL, undo{upTo, recheck})
	q.nodes[0].withdrawer.start()
}

// A failed acquire leaves a vote on a node, which blocks other callers. The quorum must withdraw
// that vote at once, even if another withdrawal is scheduled for later.
func TestVoteIsTakenBackAtOnceWhateverElseIsToBe(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q, nodes := newTestQuorum(t)
		withdrawAtFirst(q, &backendtest.Call{Keys: backendtest.Keys("other"), Holder: "x", TTL: 30 * time.Second}, 5, true)
		synctest.Wait()
		vote := &backendtest.Call{Op: backendtest.Propose, Keys: backendtest.Keys("r"), Holder: "y", TTL: 30 * time.Second, Proposal: 9, LastID: 9}
		nodes[0].Do(t.Context(), vote)
		if nodes[0].Live() != 1 {
			t.Fatalf("the node has not voted: %v", vote.Err)
		}
		withdrawAtFirst(q, vote, 9, false)
		<-time.After(50 * time.Millisecond)
		if nodes[0].Live() != 0 {
			t.Error("the vote is still there")
		}
	})
}

func TestASecondLookIsNotForgottenForALaterWithdrawal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, nodes := newTestQuorum(t)
		c := backendtest.Call{Op: backendtest.Propose, Keys: backend.NewKeys("", "r"), Holder: "h", Proposal: 5, LastID: 5, TTL: time.Hour}
		for _, unsure := range []bool{true, false} {
			withdrawAtFirst(q, &c, c.LastID, unsure)
			<-time.After(backend.RecheckAfter / 10)
		}
		nodes[0].Do(t.Context(), &c) // the proposal arrives after both withdrawals
		if c.Reply.Status != backend.Granted {
			t.Fatalf("the proposal was answered by %v", c.Reply)
		}
		<-time.After(2 * backend.RecheckAfter)
		if nodes[0].Live() != 0 {
			t.Error("a lock that nobody holds is still there")
		}
	})
}

// Inspect waits for every node. The request to a frozen node must time out before the whole call
// does, so that the other replies are returned.
func TestOneFrozenNodeFailsNoCall(t *testing.T) {
	t.Parallel()
	for range 20 { // repeat, because the two timeouts could race
		synctest.Test(t, func(t *testing.T) {
			q, nodes := newTestQuorum(t)
			nodes[0].Fault(func(ctx context.Context, _ *backendtest.Call) error { return backendtest.Hang(ctx) })
			ctx, cancel := deadline.Detach(t.Context(), backendtest.Timeouts.Command)
			defer cancel()
			r := q.Inspect(ctx, []backend.Keys{backendtest.Keys("r")})[0]
			if r.Err != nil || len(r.Reply.Nodes) != len(nodes) {
				t.Errorf("Inspect = %+v, %v; want %d nodes and no error", r.Reply, r.Err, len(nodes))
			}
		})
	}
}

// Two callers have one vote each for the same fence ID. Inspect must not add these votes up to a
// majority.
func TestEqualProposalsAreNotOneHolder(t *testing.T) {
	t.Parallel()
	nodes := make([]backend.NodeSnapshot, 2)
	for i, label := range []string{"a", "b"} {
		nodes[i].Reply = backend.Snapshot{Held: true, FenceID: 7, Label: label}
	}
	if s := mergeSnapshots(nodes, 2); s.Held {
		t.Errorf("%q holds, with one vote of two", s.Label)
	}
}

func TestDialToADeadHostDelaysNeitherCallsNorClose(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q, nodes := newTestQuorum(t)
		timeouts := q.Timeouts()
		nodes[0].Delay(func(*backendtest.Call) time.Duration { return timeouts.Connect })
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), timeouts.Request())
		defer cancel()
		r := q.Inspect(ctx, []backend.Keys{backendtest.Keys("r")})[0]
		if r.Err != nil || r.Reply.Nodes[0].Err == nil || time.Since(start) > timeouts.Command {
			t.Errorf("got %+v after %v, want success within %v, with an error for node 0 in the reply", r, time.Since(start), timeouts.Command)
		}
		q.Close()
		if time.Since(start) >= timeouts.Connect {
			t.Error("Close waited for the dial")
		}
	})
}

package redisnode

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/internal/testenv"
)

// The quorum tests that run under synctest replace each node with an in-memory model. This test
// compares that model with a real Redis under random requests.
func TestNodeScriptsAgreeWithTheModel(t *testing.T) {
	t.Parallel()
	srv := testenv.NewRedis(t)
	rdb := redis.NewClient(&redis.Options{Addr: srv.DirectAddr(), ReadTimeout: time.Minute})
	defer func() { _ = rdb.Close() }()
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	w := &nodeWalk{t: t, rnd: rand.New(rand.NewPCG(seed, 1)), rdb: rdb, model: backendtest.NewModel()}
	w.listen()
	for step := range 6_000 {
		w.step(step)
		if t.Failed() {
			return
		}
	}
	t.Logf("answers %v", w.answers)
	for o, verdicts := range map[backendtest.Op][]backend.Status{
		backendtest.Propose: {backend.Granted, backend.Held, backend.Queued, backend.Behind}, backendtest.Withdraw: {backend.Released, backend.Absent, backend.Taken}, backendtest.Repair: {backend.Renewed, backend.Taken},
		backendtest.Pass: {backend.Granted, backend.Held, backend.Absent, backend.Behind},
	} {
		for _, v := range verdicts {
			if w.answers[nodeAnswer{o, v}] < 50 {
				t.Errorf("only %d answers of kind %s to %s", w.answers[nodeAnswer{o, v}], v, o)
			}
		}
	}
	if w.wakes < 50 {
		t.Errorf("only %d wake-ups", w.wakes)
	}
	if w.broken < 20 {
		t.Errorf("only %d fences refused at the bound", w.broken)
	}
}

type nodeAnswer struct {
	kind   backendtest.Op
	status backend.Status
}

type nodeWalk struct {
	walk
	answers map[nodeAnswer]int
	broken  int
}

func (w *nodeWalk) step(n int) {
	key := backend.NewKeys("walk:", fmt.Sprint(w.rnd.IntN(3)))
	if w.rnd.IntN(10) == 0 {
		w.harm(key)
	}
	if line := w.model.Lines[key.Lock]; line != nil && w.rnd.IntN(3) == 0 {
		line.OfferedAt = -time.Second // the offer runs out
	}
	c := w.last
	// One time in ten, repeat the last call, as if its reply was lost.
	if c == nil || w.rnd.IntN(10) > 0 {
		c = w.proposal(key)
	}
	w.last, key = c, c.Keys
	w.compareReply(n, c)
	if w.answers == nil {
		w.answers = map[nodeAnswer]int{}
	}
	w.answers[nodeAnswer{c.Op, c.Reply.Status}]++
	if c.Err != nil {
		w.broken++
	}
	w.compareWakeUps(n)
	w.compare(n, key)
	w.compareLine(n, key)
	if got, _ := w.rdb.Get(w.t.Context(), key.Passed()).Int64(); got != w.model.Counters[key.Passed()] {
		w.t.Errorf("step %d: passed on %d, want %d", n, got, w.model.Counters[key.Passed()])
	}
}

func (w *nodeWalk) compareLine(n int, key backend.Keys) {
	var want string
	if line := w.model.Lines[key.Lock]; line != nil {
		if line.Offered {
			want = "*"
		}
		for _, e := range line.Waiters {
			want += fmt.Sprintf("%d:%s:%s:%s\n", e.Rank, e.Holder, e.Waker, e.Label)
		}
	}
	if got := w.rdb.Get(w.t.Context(), key.Waiters()).Val(); got != strings.TrimSuffix(want, "\n") {
		w.t.Errorf("step %d: waiters %q, want %q", n, got, want)
	}
}

// proposal returns a random request, usually with a fence ID close to the node's counter or lock.
func (w *nodeWalk) proposal(key backend.Keys) *backendtest.Call {
	holder := string("abc"[w.rnd.IntN(3)])
	c := &backendtest.Call{Op: backendtest.Propose, Keys: key, Holder: holder, Label: "x:y", TTL: 100 * time.Second * time.Duration(1+holder[0]%3)}
	e, held := w.model.Locks[key.Lock]
	if held && w.rnd.IntN(2) == 0 {
		c.Holder = e.Holder
	}
	near := []int64{w.model.Counters[key.Counter], e.FenceID, w.number()}[w.rnd.IntN(3)]
	c.Proposal = max(near+w.rnd.Int64N(5)-2, 1)
	c.LastID = c.Proposal + 7*w.rnd.Int64N(2)
	if w.rnd.IntN(30) == 0 {
		c.Proposal = backend.MaxFence - 3 + w.rnd.Int64N(5)
		c.LastID = c.Proposal + 7*w.rnd.Int64N(2)
	}
	if w.rnd.IntN(2) == 0 {
		c.Rank, c.Waker = 9+w.rnd.Int64N(3), []string{"", "!alive", "!alive", "!dead", "dead"}[w.rnd.IntN(5)]
	}
	switch w.rnd.IntN(5) {
	case 0:
		c.Op, c.LastID = backendtest.Withdraw, max(e.FenceID+w.rnd.Int64N(3)-1, 1)
		if w.rnd.IntN(3) == 0 {
			c.LastID = math.MaxInt64
		}
	case 1:
		c.Op, c.FenceID = backendtest.Repair, c.Proposal
		c.LastID = min(c.LastID, backend.MaxFence-1)
	case 2:
		c.Op, c.From, c.Rank, c.Vote = backendtest.Pass, string("abc"[w.rnd.IntN(3)]), 0, true
	}
	return c
}

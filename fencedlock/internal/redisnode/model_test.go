package redisnode

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/internal/testenv"
)

// Other tests replace Redis with an in-memory model. This test sends random requests to both, and
// compares every reply, wake-up message and key.
func TestScriptsAgreeWithTheModel(t *testing.T) {
	t.Parallel()
	srv := testenv.NewRedis(t)
	rdb := redis.NewClient(&redis.Options{Addr: srv.DirectAddr(), ReadTimeout: time.Minute})
	defer func() { _ = rdb.Close() }()
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	w := &walk{
		t: t, rnd: rand.New(rand.NewPCG(seed, 1)), rdb: rdb, model: backendtest.NewModel(),
		verdicts: map[backend.Status]int{},
	}
	w.listen()
	for i := range 3 {
		name := fmt.Sprintf("walk:{%d}:wake:alive", i)
		if err := w.sub.SSubscribe(t.Context(), name); err != nil {
			t.Fatal(err)
		}
		if _, err := w.sub.Receive(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.model.Listeners[name] = w.model.Listeners["walk:wake:alive"]
	}
	for step := range 5_000 {
		w.step(step)
		if t.Failed() {
			return
		}
	}
	t.Logf("answers %v, wake-ups %d, grants to a holder that asked %d", w.verdicts, w.wakes, w.polled)
	for _, v := range []backend.Status{backend.Granted, backend.Held, backend.Queued, backend.Renewed, backend.Released, backend.Absent, backend.Taken} {
		if w.verdicts[v] < 50 {
			t.Errorf("only %d answers of kind %s", w.verdicts[v], v)
		}
	}
	if w.wakes < 100 || w.polled < 3 {
		t.Errorf("only %d wake-ups, %d grants to a holder that asked", w.wakes, w.polled)
	}
}

type walk struct {
	t        *testing.T
	rnd      *rand.Rand
	rdb      *redis.Client
	sub      *redis.PubSub
	model    *backendtest.Model
	last     *backendtest.Call // the previous call, for a retry
	left     time.Duration     // the lock's TTL right after the call
	verdicts map[backend.Status]int
	wakes    int
	polled   int // waiters that got the lock by polling
}

func (w *walk) listen() {
	w.sub = w.rdb.Subscribe(w.t.Context(), "walk:wake:alive")
	w.t.Cleanup(func() { _ = w.sub.Close() })
	if _, err := w.sub.Receive(w.t.Context()); err != nil {
		w.t.Fatal(err)
	}
	w.model.Listeners["walk:wake:alive"] = make(chan string, 10)
}

func (w *walk) step(n int) {
	key := backend.NewKeys("walk:", fmt.Sprint(w.rnd.IntN(3)))
	if w.rnd.IntN(10) == 0 {
		w.harm(key)
	}
	c := w.last
	// One time in ten, repeat the last call, as if its reply was lost.
	if c == nil || w.rnd.IntN(10) > 0 {
		c = w.question(key)
	}
	w.last, key = c, c.Keys
	w.compareReply(n, c)
	w.verdicts[c.Reply.Status]++
	if c.Reply.Grant.Reserved > 0 {
		w.polled++
	}
	w.compareWakeUps(n)
	w.compare(n, key)
}

// compareReply sends c to the model and to the real Redis, and checks that the replies match.
func (w *walk) compareReply(n int, c *backendtest.Call) {
	client := pausingClient{Client: w.rdb, keys: c.Keys, left: &w.left}
	if line := w.model.Lines[c.Keys.Lock]; line != nil && line.Offered {
		client.offerAge = -line.OfferedAt
	}
	want, wantErr := w.model.Apply(0, c)
	c.Send(within(w.t, time.Minute), BothRoles{&Voter{Node: &Node{rdb: client, timeouts: backendtest.Timeouts, cloned: true}}})
	got := c.Reply
	if (got.Current.TTL - want.Current.TTL).Abs() < 5*time.Second {
		got.Current.TTL = want.Current.TTL // real time passes
	}
	if _, isConfig := errors.AsType[*backend.ConfigError](c.Err); got != want || (c.Err == nil) != (wantErr == nil) || c.Err != nil && !isConfig {
		w.t.Errorf("step %d: %+v: got %+v, %v; want %+v, %v", n, *c, got, c.Err, want, wantErr)
	}
}

// BothRoles lets one value serve as a quorum node (Voter) and as a single Redis (Node). It calls
// Node.Release in place of Voter.Release.
type BothRoles struct{ *Voter }

func (b BothRoles) Release(ctx context.Context, reqs []backend.ReleaseRequest) statusResults {
	return b.Node.Release(ctx, reqs)
}

// pausingClient adjusts the expiry of keys around each command, so that real time does not affect
// the test.
type pausingClient struct {
	*redis.Client
	keys     backend.Keys
	offerAge time.Duration  // how long the lock has been reserved for the first waiter
	left     *time.Duration // receives the lock's TTL after each command
}

func (c pausingClient) Process(ctx context.Context, cmd redis.Cmder) error {
	p := c.TxPipeline()
	p.PExpire(ctx, c.keys.Waiters(), 30*time.Second-c.offerAge)
	_ = p.Process(ctx, cmd)
	left := p.PTTL(ctx, c.keys.Lock)
	p.Persist(ctx, c.keys.Lock)
	_, _ = p.Exec(ctx)
	*c.left = left.Val()
	if isNoScript(cmd.Err()) {
		c.PExpire(ctx, c.keys.Lock, left.Val())
	}
	return cmd.Err()
}

func (w *walk) compareWakeUps(n int) {
	grants := w.model.Listeners["walk:wake:alive"]
	for len(grants) > 0 {
		want := <-grants
		m, err := w.sub.ReceiveMessage(w.t.Context())
		if err != nil || m.Payload != want {
			w.t.Errorf("step %d: a wake-up %v, %v, want %q", n, m, err, want)
			return
		}
		w.wakes++
	}
}

func (w *walk) harm(key backend.Keys) {
	ctx := w.t.Context()
	switch w.rnd.IntN(7) {
	case 0, 1, 2: // the lease ends
		delete(w.model.Locks, key.Lock)
		w.rdb.Del(ctx, key.Lock)
	case 3: // the counter is lost
		delete(w.model.Counters, key.Counter)
		w.rdb.Del(ctx, key.Counter)
	case 4: // the counter moves
		v := w.number()
		w.model.Counters[key.Counter] = v
		w.rdb.Set(ctx, key.Counter, v, 0)
	case 5: // the queue expires
		delete(w.model.Queues, key.Queue)
		w.rdb.Del(ctx, key.Queue)
	case 6:
		w.rdb.ScriptFlush(ctx)
	}
}

// number returns a random fence ID, often close to a boundary such as 2^53.
func (w *walk) number() int64 {
	switch w.rnd.IntN(6) {
	case 0:
		return w.rnd.Int64N(5)
	case 4: // around 10^18: equal as floats, but of different lengths
		return 1_000_000_000_000_000_000 - 3 + w.rnd.Int64N(6)
	case 1:
		return 1<<53 - 2 + w.rnd.Int64N(5)
	case 2:
		return 1_790_000_000_000_000 + w.rnd.Int64N(5)
	case 3:
		return 1<<62 - 1000 + w.rnd.Int64N(900)
	default:
		return w.rnd.Int64N(1 << w.rnd.IntN(61))
	}
}

func (w *walk) question(key backend.Keys) *backendtest.Call {
	holder := string("abcdefgh"[w.rnd.IntN(8)])
	c := &backendtest.Call{Keys: key, Holder: holder, Label: "x:y", Proposal: 1 + w.number(), TTL: 100 * time.Second * time.Duration(1+holder[0]%3)}
	if holder == "h" {
		c.TTL = 400 * time.Millisecond // shorter than a first lease
	}
	e, held := w.model.Locks[key.Lock]
	if held && w.rnd.IntN(2) == 0 {
		c.Holder = e.Holder
	}
	switch w.rnd.IntN(5) {
	case 0:
		c.Op, c.Holder, c.Label, c.FenceID = backendtest.Renew, e.Holder, e.Label, e.FenceID
		if w.rnd.IntN(3) == 0 {
			c.FenceID++
		}
	case 1:
		c.Op = backendtest.Release
		if w.rnd.IntN(4) == 0 {
			c.Op = backendtest.Keep
		} else if w.rnd.IntN(3) == 0 {
			w.enqueue(c, w.rnd.IntN(2) == 0)
		}
	default:
		c.Op = backendtest.Acquire
		if w.rnd.IntN(2) == 0 {
			w.enqueue(c, w.rnd.IntN(4) == 0)
		} else if w.rnd.IntN(4) == 0 {
			c.MinFence = w.number()
			if held {
				c.MinFence = max(e.FenceID+w.rnd.Int64N(3)-1, 0)
			}
		}
	}
	return c
}

// enqueue makes c join the queue of waiters. If the parameter changed is true, c replaces the
// waiter's earlier entry.
func (w *walk) enqueue(c *backendtest.Call, changed bool) {
	now, before := wakers[c.Holder], ""
	if changed {
		if w.rnd.IntN(2) == 0 {
			now, before = before, now
		}
		c.Entry = c.Entry.Update(before, c.TTL)
	}
	c.Entry = c.Entry.Update(now, c.TTL)
}

// wakers maps each holder to its wake-up channel. Only "alive" has a subscriber. The prefix "!" or
// "#" tells Redis to skip the waiter if nobody is subscribed.
var wakers = map[string]string{"a": "!alive", "b": "!dead", "c": "dead", "d": "alive", "e": "#alive", "f": "!alive", "g": "#dead", "h": "!alive"}

func (w *walk) compare(n int, key backend.Keys) {
	ctx := w.t.Context()
	wantLock, wantCounter := "", ""
	e, held := w.model.Locks[key.Lock]
	if held {
		wantLock = e.Value()
		if w.left > e.Until || w.left < e.Until-5*time.Second || w.left < e.Until/2 {
			w.t.Errorf("step %d: the lock lasts for %v, want %v", n, w.left, e.Until)
		}
		e.Until = max(e.Until, 100*time.Second) // only w.harm may expire the lock
		w.model.Locks[key.Lock] = e
		w.rdb.PExpire(ctx, key.Lock, e.Until)
	}
	if v, ok := w.model.Counters[key.Counter]; ok {
		wantCounter = strconv.FormatInt(v, 10)
	}
	lock, counter := w.rdb.Get(ctx, key.Lock).Val(), w.rdb.Get(ctx, key.Counter).Val()
	if lock != wantLock || counter != wantCounter {
		w.t.Errorf("step %d: keys %q, %q, want %q, %q", n, lock, counter, wantLock, wantCounter)
	}
	var queue []string
	for _, p := range w.model.Queues[key.Queue] {
		queue = append(queue, strings.Join([]string{p.Holder, p.Waker, strconv.FormatInt(p.TTL.Milliseconds(), 10), p.Label}, ":"))
	}
	got := w.rdb.LRange(ctx, key.Queue, 0, -1).Val()
	if !slices.Equal(got, queue) {
		w.t.Errorf("step %d: queue %q, want %q", n, got, queue)
	}
	if left := w.rdb.PTTL(ctx, key.Queue).Val(); len(got) > 0 && (left <= 0 || left > 30*time.Second) {
		w.t.Errorf("step %d: the queue lasts for %v", n, left)
	}
}

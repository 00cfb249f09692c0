package redisnode_test

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/redisnode"
	"github.com/fenced-go/fenced/internal/testenv"
)

// fencedlock/testdata has the Lua scripts of each released version. These tests run the old and the
// current scripts on the same lock, as happens during a rolling update.
//
// Never edit the old scripts. If a test fails, make the new script compatible, or introduce a new
// format. docs/internals/formats.md explains that, and how to add a version.

const testdata = "../../testdata"

// A release is one version of this library. Its ask method sends c as that version would, and
// returns the reply's status word and fence ID (0 if there is none).
type release interface {
	ask(t *testing.T, c backendtest.Call) (word string, fence int64)
}

// today is the current version of the library.
type today struct{ redisnode.BothRoles }

func (r today) ask(t *testing.T, c backendtest.Call) (string, int64) {
	t.Helper()
	c.Keys = backendtest.Keys("r")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c.Send(ctx, r)
	if c.Err != nil {
		t.Fatal(c.Err)
	}
	if c.Snapshot.Held {
		return "held", c.Snapshot.FenceID
	}
	return string(c.Reply.Status), max(c.Reply.Grant.FenceID, c.Reply.Current.FenceID, c.Reply.Counter)
}

// frozen is a past version of the library. Its keys and arguments are hard-coded, so that changes
// to the current code cannot affect it.
type frozen struct {
	testenv.Release
	srv *testenv.Redis
}

func (r frozen) ask(t *testing.T, c backendtest.Call) (string, int64) {
	t.Helper()
	const lock, counter, queue, mark = "fenced:{r}:lock", "fenced:{r}:fence", "fenced:{r}:queue", "fenced:{r}:forced"
	value := fmt.Sprint(c.Holder, ":", c.FenceID, ":", c.Label)
	ttl := fmt.Sprint(c.TTL.Milliseconds())
	var keys, args, waiters, counterTTL []string
	if r.Number >= 3 {
		waiters, counterTTL = []string{"fenced:{r}:waiters"}, []string{"600000"}
	}
	switch c.Op {
	case backendtest.Acquire:
		keys, args = []string{lock, counter, queue}, []string{c.Holder, c.Label, ttl, fmt.Sprint(c.Proposal), fmt.Sprint(c.MinFence)}
		args = append(args, counterTTL...)
		if c.Entry != nil {
			args = append(args, c.Entry.Waker)
		}
	case backendtest.Renew:
		keys, args = []string{lock}, []string{value, ttl}
	case backendtest.Release:
		keys, args = []string{lock, counter, queue}, append([]string{c.Holder, fmt.Sprint(c.Proposal)}, counterTTL...)
	case backendtest.Force:
		keys, args = []string{lock, mark}, []string{c.Holder, c.Label, ttl, fmt.Sprint(c.FenceID)}
	case backendtest.Inspect:
		keys = []string{lock, counter, queue}
	case backendtest.Keep:
		keys, args = []string{lock}, []string{c.Holder, ttl}
	case backendtest.WasForced:
		keys, args = []string{mark}, []string{value}
	case backendtest.Propose:
		keys = append([]string{lock, counter}, waiters...)
		args = append([]string{c.Holder, c.Label, ttl, fmt.Sprint(c.Proposal), fmt.Sprint(c.LastID)}, counterTTL...)
		if c.Rank != 0 {
			args = append(args, fmt.Sprint(c.Rank), c.Waker)
		}
	case backendtest.Withdraw:
		keys, args = []string{lock}, []string{c.Holder, fmt.Sprint(c.LastID)}
		if waiters != nil {
			keys = append([]string{lock, counter}, waiters...)
		}
	case backendtest.Repair:
		keys, args = []string{lock, counter}, append([]string{value, ttl, fmt.Sprint(c.LastID)}, counterTTL...)
	case backendtest.Pass:
		keys, args = []string{lock, counter}, append([]string{c.Holder, c.Label, ttl, fmt.Sprint(c.Proposal), c.From}, counterTTL...)
	}
	reply := r.srv.Do(t, slices.Concat([]string{"EVAL", r.Text(t, string(c.Op)), fmt.Sprint(len(keys))}, keys, args)...)
	words := append(strings.Fields(fmt.Sprint(reply)), "")
	fence, _ := strconv.ParseInt(words[1], 10, 64)
	return words[0], fence
}

// meeting is the state of a test in which two library versions use the same lock.
type meeting struct {
	*testing.T
	srv   *testenv.Redis
	rdb   *redis.Client
	fence int64 // the newest fence ID so far
}

// meet runs scene with each past library version and the current one, in both orders.
func meet(t *testing.T, scene func(m *meeting, one, other release)) {
	t.Helper()
	meetSince(t, 1, scene)
}

// meetSince is like meet, but skips the versions whose number is below first.
func meetSince(t *testing.T, first int, scene func(m *meeting, one, other release)) {
	t.Helper()
	srv := testenv.NewRedis(t)
	rdb := redis.NewClient(&redis.Options{Addr: srv.Addr()})
	defer func() { _ = rdb.Close() }()
	now := today{redisnode.BothRoles{Voter: redisnode.NewVoter(rdb, backendtest.Timeouts)}}
	for _, r := range testenv.Releases(t, testdata)[first-1:] {
		old := frozen{r, srv}
		for name, who := range map[string][2]release{r.String() + " and today": {old, now}, "today and " + r.String(): {now, old}} {
			t.Run(name, func(t *testing.T) {
				srv.Do(t, "FLUSHALL")
				scene(&meeting{T: t, srv: srv, rdb: rdb}, who[0], who[1])
			})
		}
	}
}

// want sends c as library version r would, and checks that the reply's status is the given answer.
// It also checks the reply's fence against m.fence, the newest so far.
func (m *meeting) want(answer string, r release, c backendtest.Call) {
	m.Helper()
	c.TTL, c.Label, c.FenceID = time.Minute, "job of "+c.Holder, m.fence
	switch {
	case c.Op == backendtest.Propose && c.Proposal == 0:
		c.Proposal = m.fence + 1
		c.LastID = c.Proposal
	case c.Op == backendtest.Withdraw, c.Op == backendtest.Repair:
		c.LastID = m.fence
	case c.Proposal == 0:
		c.Proposal = 100 // a clock that stands still
	}
	word, fence := r.ask(m.T, c)
	if word == "granted" && fence == m.fence {
		word = "granted again"
	}
	if word != answer || fence != 0 && fence != m.fence && (answer != "granted" || fence < m.fence) {
		m.Fatalf("%T, %s by %q: got %q with fence %d, want %q; the newest fence was %d. "+
			"The scripts of a release do not change: see the top of upgrade_test.go", r, string(c.Op), c.Holder, word, fence, answer, m.fence)
	}
	m.fence = max(m.fence, fence)
}

func TestReleasesTakeTurnsWithALock(t *testing.T) {
	t.Parallel()
	meet(t, func(m *meeting, one, other release) {
		for range 2 { // the fence counter exists only in the second round
			m.want("granted", one, backendtest.Call{Op: backendtest.Acquire, Holder: "a"})
			m.want("held", other, backendtest.Call{Op: backendtest.Acquire, Holder: "b"})
			m.want("held", other, backendtest.Call{Op: backendtest.Inspect})
			m.want("taken", other, backendtest.Call{Op: backendtest.Release, Holder: "b"})
			m.want("renewed", other, backendtest.Call{Op: backendtest.Renew, Holder: "a"})
			m.want("released", other, backendtest.Call{Op: backendtest.Release, Holder: "a"})
			m.want("granted", other, backendtest.Call{Op: backendtest.Acquire, Holder: "b"})
			m.want("granted again", one, backendtest.Call{Op: backendtest.Acquire, Holder: "b"})
			m.want("held", one, backendtest.Call{Op: backendtest.Acquire, Holder: "a"})
			m.want("renewed", one, backendtest.Call{Op: backendtest.Renew, Holder: "b"})
			m.want("released", one, backendtest.Call{Op: backendtest.Release, Holder: "b"})
		}
	})
}

func TestForcedAndKeptLocksAreUnderstoodByOtherReleases(t *testing.T) {
	t.Parallel()
	meet(t, func(m *meeting, one, other release) {
		m.want("granted", one, backendtest.Call{Op: backendtest.Acquire, Holder: "victim"})
		m.want("granted again", other, backendtest.Call{Op: backendtest.Force, Holder: "operator"})
		m.want("taken", one, backendtest.Call{Op: backendtest.Renew, Holder: "victim"})
		m.want("forced", one, backendtest.Call{Op: backendtest.WasForced, Holder: "victim"})
		m.want("granted", other, backendtest.Call{Op: backendtest.Acquire, Holder: "operator", MinFence: m.fence + 1})
		m.want("released", other, backendtest.Call{Op: backendtest.Keep, Holder: "operator"})
		// A late renewal must not extend the kept lock.
		m.want("taken", one, backendtest.Call{Op: backendtest.Renew, Holder: "operator"})
		m.want("held", one, backendtest.Call{Op: backendtest.Acquire, Holder: "next"})
	})
}

func TestWaiterIsWokenByAnotherRelease(t *testing.T) {
	t.Parallel()
	wakeUp := regexp.MustCompile(`^waiter ([0-9]+) 7$`)
	meet(t, func(m *meeting, one, other release) {
		sub := m.rdb.Subscribe(m.Context(), "fenced:wake:ear")
		defer func() { _ = sub.Close() }()
		_, err1 := sub.Receive(m.Context())
		err2 := sub.SSubscribe(m.Context(), "fenced:{r}:wake:ear")
		_, err3 := sub.Receive(m.Context())
		if err := errors.Join(err1, err2, err3); err != nil {
			m.Fatal(err)
		}
		for _, waker := range []string{"ear", "!ear", "#ear"} {
			m.srv.Do(m, "DEL", "fenced:{r}:lock")
			m.want("granted", one, backendtest.Call{Op: backendtest.Acquire, Holder: "a"})
			m.want("queued", other, backendtest.Call{Op: backendtest.Acquire, Holder: "waiter", Entry: &backend.QueueEntry{Waker: waker, TTL: time.Minute}})
			m.want("released", one, backendtest.Call{Op: backendtest.Release, Holder: "a"})
			var told string
			for told == "" || told == "?" { // skip the presence check, "?"
				msg, err := sub.ReceiveMessage(m.Context())
				if err != nil {
					m.Fatal(err)
				}
				told = msg.Payload
			}
			found := wakeUp.FindStringSubmatch(told)
			if found == nil {
				m.Fatalf("%T told the waiter %q, want its name, its fence and 7 spare ones", one, told)
			}
			fence, err := strconv.ParseInt(found[1], 10, 64)
			if err != nil || fence <= m.fence {
				m.Errorf("%T granted fence %s after %d", one, found[1], m.fence)
			}
			m.fence = fence + 7
		}
	})
}

func TestNodeOfAQuorumServesTwoReleases(t *testing.T) {
	t.Parallel()
	meet(t, func(m *meeting, one, other release) {
		m.want("granted", one, backendtest.Call{Op: backendtest.Propose, Holder: "a"})
		m.want("held", other, backendtest.Call{Op: backendtest.Propose, Holder: "b"})
		m.want("released", other, backendtest.Call{Op: backendtest.Withdraw, Holder: "a"})
		m.want("behind", other, backendtest.Call{Op: backendtest.Propose, Holder: "b", Proposal: m.fence, LastID: m.fence})
		m.want("granted", other, backendtest.Call{Op: backendtest.Propose, Holder: "b"})
		m.srv.Do(m, "FLUSHALL") // simulate a restart
		m.want("renewed", one, backendtest.Call{Op: backendtest.Repair, Holder: "b"})
		m.want("held", one, backendtest.Call{Op: backendtest.Propose, Holder: "a"})
		m.want("renewed", other, backendtest.Call{Op: backendtest.Renew, Holder: "b"})
	})
}

func TestWaitersOfAQuorumGetHintsFromAnotherRelease(t *testing.T) {
	t.Parallel()
	meetSince(t, 3, func(m *meeting, one, other release) {
		sub := m.rdb.Subscribe(m.Context(), "fenced:wake:ear")
		defer func() { _ = sub.Close() }()
		if _, err := sub.Receive(m.Context()); err != nil {
			m.Fatal(err)
		}
		m.want("granted", one, backendtest.Call{Op: backendtest.Propose, Holder: "a"})
		m.want("queued", one, backendtest.Call{Op: backendtest.Propose, Holder: "second", Rank: 20, Waker: "ear"})
		m.want("queued", other, backendtest.Call{Op: backendtest.Propose, Holder: "first", Rank: 10, Waker: "ear"})
		m.want("released", one, backendtest.Call{Op: backendtest.Withdraw, Holder: "a"})
		for _, want := range []string{":now first", ":soon second"} {
			got, err := sub.ReceiveTimeout(m.Context(), time.Minute)
			if msg, ok := got.(*redis.Message); !ok || msg.Payload != want {
				m.Fatalf("%T sent %v, %v, want %q", one, got, err, want)
			}
		}
		m.want("granted", other, backendtest.Call{Op: backendtest.Propose, Holder: "first", Rank: 10, Waker: "ear"})
	})
}

// The tests above send single commands. This one runs a whole Locker against the scripts of each
// past version.
func TestLockerAndEachReleaseExcludeEachOther(t *testing.T) {
	t.Parallel()
	for _, r := range testenv.Releases(t, testdata) {
		t.Run(r.String(), func(t *testing.T) {
			t.Parallel()
			shareLock(t, r)
			if r.Has("legacy") {
				shareLegacyKey(t, r)
			}
		})
	}
}

func shareLock(t *testing.T, r testenv.Release) {
	t.Helper()
	srv := testenv.NewRedis(t)
	rdb := redis.NewClient(&redis.Options{Addr: srv.Addr()})
	defer func() { _ = rdb.Close() }()
	l, err := fencedlock.New(rdb, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	old := frozen{r, srv}
	acquire := backendtest.Call{Op: backendtest.Acquire, Holder: "old", Label: "old job", TTL: time.Minute, Proposal: time.Now().UnixMicro()}
	k, err := l.TryAcquire(t.Context(), "r", nil)
	if err != nil {
		t.Fatal(err)
	}
	if word, fence := old.ask(t, acquire); word != "held" || fence != k.Fence().ID {
		t.Errorf("the old release is told %q and fence %d, want %v held", word, fence, k.Fence())
	}
	if err := k.Release(t.Context()); err != nil {
		t.Error(err)
	}
	word, fence := old.ask(t, acquire)
	if word != "granted" || fence <= k.Fence().ID {
		t.Errorf("the old release is told %q and fence %d after %v", word, fence, k.Fence())
	}
	var held *fencedlock.HeldError
	if _, err := l.TryAcquire(t.Context(), "r", nil); !errors.As(err, &held) || held.FenceID != fence || held.Label != "old job" {
		t.Errorf("the new release is told %v, want fence %d of the old job", err, fence)
	}
	next := make(chan int64, 1)
	go func() {
		k, err := l.Acquire(t.Context(), "r", nil)
		if err != nil {
			next <- 0
			return
		}
		next <- k.Fence().ID
	}()
	testenv.Eventually(t, time.Minute, "the new release waits", func() bool { return srv.Do(t, "LLEN", "fenced:{r}:queue") == int64(1) })
	if word, _ := old.ask(t, backendtest.Call{Op: backendtest.Release, Holder: "old", Proposal: 1}); word != "released" {
		t.Errorf("the old release is told %q", word)
	}
	if id := <-next; id <= fence {
		t.Errorf("the new release got fence %d after %d, want a higher one", id, fence)
	}
}

// shareLegacyKey checks that the current version and the older version r exclude each other on the
// key that Options.Legacy adds.
func shareLegacyKey(t *testing.T, r testenv.Release) {
	t.Helper()
	srv := testenv.NewRedis(t)
	rdb := redis.NewClient(&redis.Options{Addr: srv.Addr()})
	defer func() { _ = rdb.Close() }()
	l, err := fencedlock.New(rdb, &fencedlock.Options{Legacy: &fencedlock.Legacy{Servers: []redis.UniversalClient{rdb}, Prefix: "old:"}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	take := func() string {
		args := []string{"0123456789abcdef0123456789abcdef:1:fenced", "60000"}
		if r.Number >= 3 {
			args = []string{"0123456789abcdef0123456789abcdef", "1", "fenced", "60000"}
		}
		return fmt.Sprint(srv.Do(t, append([]string{"EVAL", r.Text(t, "legacy"), "1", "old:r"}, args...)...))
	}
	k, err := l.TryAcquire(t.Context(), "r", nil)
	if err != nil {
		t.Fatal(err)
	}
	if got := take(); !strings.HasPrefix(got, "held ") {
		t.Errorf("the old release is told %q, want that the legacy key is held", got)
	}
	if err := k.Release(t.Context()); err != nil {
		t.Error(err)
	}
	if got := take(); got != "granted" {
		t.Errorf("the old release is told %q, want the legacy key", got)
	}
	var held *fencedlock.HeldError
	if _, err := l.TryAcquire(t.Context(), "r", nil); !errors.As(err, &held) || !held.Legacy {
		t.Errorf("the new release is told %v, want that the legacy key is held", err)
	}
}

func TestTicketIsAnOrdinaryLockToPastReleases(t *testing.T) {
	t.Parallel()
	meet(t, func(m *meeting, one, other release) {
		now := today{redisnode.BothRoles{Voter: redisnode.NewVoter(m.rdb, backendtest.Timeouts)}}
		pass := func(answer, from, to string) {
			m.Helper()
			m.want(answer, now, backendtest.Call{Op: backendtest.Pass, From: from, Holder: to, Proposal: m.fence + 100})
		}
		m.want("granted", one, backendtest.Call{Op: backendtest.Acquire, Holder: "sender"})
		pass("granted", "sender", "ticket")
		m.want("queued", other, backendtest.Call{Op: backendtest.Acquire, Holder: "waiter", Entry: &backend.QueueEntry{TTL: time.Minute}})
		m.want("held", other, backendtest.Call{Op: backendtest.Inspect})
		m.want("taken", one, backendtest.Call{Op: backendtest.Release, Holder: "sender"})
		pass("granted", "ticket", "receiver")
		pass("held", "ticket", "rival")
		pass("granted", "receiver", "next ticket")
		m.want("granted again", other, backendtest.Call{Op: backendtest.Force, Holder: "operator"})
		pass("held", "next ticket", "next receiver")
		m.want("released", other, backendtest.Call{Op: backendtest.Release, Holder: "operator"})
		m.want("granted", other, backendtest.Call{Op: backendtest.Acquire, Holder: "waiter"})
	})
}

func TestLockIsPassedBetweenReleases(t *testing.T) {
	t.Parallel()
	meetSince(t, 3, func(m *meeting, one, other release) {
		m.want("granted", one, backendtest.Call{Op: backendtest.Acquire, Holder: "sender"})
		m.want("granted", one, backendtest.Call{Op: backendtest.Pass, From: "sender", Holder: "ticket", Proposal: m.fence + 100})
		m.want("granted", other, backendtest.Call{Op: backendtest.Pass, From: "ticket", Holder: "receiver", Proposal: m.fence + 100})
		m.want("held", one, backendtest.Call{Op: backendtest.Pass, From: "ticket", Holder: "rival", Proposal: m.fence + 100})
	})
}

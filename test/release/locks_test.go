package release_test

import (
	"context"
	"io"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/internal/testenv"
)

// mixedFleet is a current Locker that shares one Redis with processes of an older release.
type mixedFleet struct {
	*fencedlock.Locker
	writer writer
	rdb    *redis.Client
}

func checkMixedLocks(t *testing.T, w writer) {
	t.Helper()
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).DirectAddr()})
	defer func() { _ = rdb.Close() }()
	locker, err := fencedlock.New(rdb, &fencedlock.Options{TTL: time.Hour})
	check(t, err)
	defer func() { _ = locker.Close() }()
	f := mixedFleet{locker, w, rdb}
	t.Run("accepted ticket", f.checkAcceptedTicket)
	t.Run("expired ticket", f.checkExpiredTicket)
	t.Run("slots", f.checkSlots)
}

// checkAcceptedTicket hands a lock over to a new holder. Waiters that run an old version must stay
// queued, whether they arrived before or during the hand-over.
func (f mixedFleet) checkAcceptedTicket(t *testing.T) {
	ctx := t.Context()
	sender, err := f.TryAcquire(ctx, "accepted", nil)
	check(t, err)
	first := f.startHolder(t, "accepted")
	f.awaitQueued(t, "accepted", 1)
	ticket, err := sender.HandOver(ctx, time.Hour)
	check(t, err)
	second := f.startHolder(t, "accepted")
	f.awaitQueued(t, "accepted", 2)

	receiver, err := f.Accept(ctx, ticket, nil)
	check(t, err)
	if early := first.Output() + second.Output(); early != "" {
		t.Fatalf("a waiter did not wait for the receiver: %s", early)
	}
	check(t, receiver.Release(ctx))
	wantRising(t, sender.Fence().ID, receiver.Fence().ID, first.finish(t), second.finish(t))
}

func (f mixedFleet) checkExpiredTicket(t *testing.T) {
	ctx := t.Context()
	sender, err := f.TryAcquire(ctx, "expired", nil)
	check(t, err)
	waiter := f.startHolder(t, "expired")
	f.awaitQueued(t, "expired", 1)
	ticket, err := sender.HandOver(ctx, time.Hour)
	check(t, err)
	if ok, err := f.rdb.PExpire(ctx, "fenced:{expired}:lock", time.Millisecond).Result(); !ok {
		t.Fatalf("the ticket's lock was not found: %v", err)
	}
	id := waiter.awaitID(t)
	_, err = f.Accept(ctx, ticket, nil)
	wantError(t, "accept under a later holder", err, fencedlock.ErrTicketGone)
	if status, err := f.Inspect(ctx, "expired"); err != nil || status.FenceID != id {
		t.Errorf("got %v and %v, want the waiter's fence %d", status, err, id)
	}
	wantRising(t, sender.Fence().ID, waiter.finish(t))
}

func (f mixedFleet) checkSlots(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	slots := []string{"slot/0", "slot/1"}
	stays, leaves := f.startHolder(t, slots[0]), f.startHolder(t, slots[1])
	stays.awaitID(t)
	leaves.awaitID(t)
	_, err := f.TryAcquireAny(ctx, slots, nil)
	wantError(t, "all slots held", err, fencedlock.ErrHeld)

	var lock *fencedlock.Lock
	acquired := make(chan error, 1)
	go func() {
		var err error
		lock, err = f.AcquireAny(ctx, slots, nil)
		acquired <- err
	}()
	f.awaitQueued(t, slots[0], 1)
	f.awaitQueued(t, slots[1], 1)
	behind := f.startHolder(t, slots[0])
	f.awaitQueued(t, slots[0], 2)
	before := leaves.finish(t)
	check(t, <-acquired)
	if got := lock.Fence().Resource; got != slots[1] {
		t.Errorf("got %s, want %s", got, slots[1])
	}
	wantRising(t, before, lock.Fence().ID)
	// AcquireAny got slot 1, so it must have left the queue of slot 0. Otherwise it would block the
	// next waiter in that queue.
	wantRising(t, stays.finish(t), behind.finish(t))
}

func (f mixedFleet) awaitQueued(t *testing.T, resource string, n int) {
	t.Helper()
	testenv.Eventually(t, time.Minute, strconv.Itoa(n)+" wait for "+resource, func() bool {
		status, err := f.Inspect(t.Context(), resource)
		return err == nil && status.Queued == n
	})
}

// oldHolder is a process of an earlier release that waits for a lock, and holds it until finish.
type oldHolder struct {
	*testenv.Process
	stdin io.Closer
}

func (f mixedFleet) startHolder(t *testing.T, resource string) oldHolder {
	t.Helper()
	return f.writer.start(t, "hold", f.rdb.Options().Addr, resource)
}

// start launches the writer with a subcommand that prints an ID and then runs until stdin closes.
func (w writer) start(t *testing.T, args ...string) oldHolder {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), w.path, args...)
	stdin, err := cmd.StdinPipe()
	check(t, err)
	return oldHolder{testenv.Start(t, cmd), stdin}
}

func (h oldHolder) awaitID(t *testing.T) int64 {
	t.Helper()
	testenv.Eventually(t, time.Minute, "the process has its lock", func() bool { return strings.Contains(h.Output(), "\n") })
	id, err := strconv.ParseInt(strings.TrimSpace(h.Output()), 10, 64)
	check(t, err)
	return id
}

// finish waits until the process has its lock, makes it release the lock, and returns the fence ID.
func (h oldHolder) finish(t *testing.T) int64 {
	t.Helper()
	id := h.awaitID(t)
	check(t, h.stdin.Close())
	check(t, h.Wait(t, time.Minute))
	return id
}

func wantRising(t *testing.T, ids ...int64) {
	t.Helper()
	for i := 1; i < len(ids); i++ {
		if ids[i] <= ids[i-1] {
			t.Errorf("got the fences %v, want them to rise", ids)
		}
	}
}

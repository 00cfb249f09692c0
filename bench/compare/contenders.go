package main

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

const (
	ttl = 200 * time.Millisecond
	// retry is the delay between attempts for the locks that poll.
	retry = 5 * time.Millisecond
)

// tenure is an acquired lock, from any of the compared implementations.
type tenure struct {
	// fence is the lock's fencing token, if it issues one. Hand-written locks set only the ID.
	fence fencedstore.Fence
	// held reports whether the lock implementation believes that the lock is still held.
	held func(ctx context.Context) bool
	// release does not treat an already lost lock as an error.
	release func(ctx context.Context) error
}

// acquirer blocks until it has acquired the lock on resource, or ctx is done.
type acquirer func(ctx context.Context, resource string) (*tenure, error)

type opened struct {
	acquire acquirer
	close   func() error
}

type contender struct {
	name string
	// how is a short description, printed after the name in the results table.
	how  string
	open func(w *world) (opened, error)
	// write stores e in the database. It returns errRefused if the database rejects t's fence.
	write func(ctx context.Context, w *world, t *tenure, e entry) error
	// naive marks the simplest locks. A test expects them to lose updates, to show that the
	// experiment can detect a loss.
	naive bool
	// ours marks fenced itself, which must never lose an update.
	ours bool
}

func contenders() []contender {
	return []contender{
		{name: "GET, then SET", how: "asks with GET", open: openGetSet, write: writePlain, naive: true},
		{name: "SET NX with a token", how: "asks with GET", open: openSetNX, write: writePlain, naive: true},
		{name: "bsm/redislock", how: "asks with `TTL`", open: openRedislock, write: writePlain},
		{name: "bsm/redislock, fence by hand", how: "`FenceKey`¹, `fence <= $1` in each write", open: openFenceKey, write: writeByHand},
		{name: "redsync", how: "asks with `Until`", open: openRedsync, write: writePlain},
		{name: "rueidislock", how: "renews itself, asks its context", open: openRueidislock, write: writePlain},
		{name: "fenced, without the guard", how: "renews itself, asks with `Err`", open: openUnguarded, write: writePlain},
		{name: "fenced", how: "the same, claims, writes in `InTx`", open: openFenced, write: writeGuarded, ours: true},
	}
}

func find(name string) (contender, bool) {
	for _, c := range contenders() {
		if c.name == name {
			return c, true
		}
	}
	return contender{}, false
}

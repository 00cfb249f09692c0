package fencedlock_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

// Locks is a service's own lock type.
type Locks struct{ locker *fencedlock.Locker }

// Lock returns the context for the work under the lock, and the function that unlocks.
func (l Locks) Lock(ctx context.Context, name string) (context.Context, func() error, error) {
	wait, stop := context.WithTimeout(ctx, 10*time.Second) // gives up if Redis is down
	defer stop()
	lock, err := l.locker.Acquire(wait, name, &fencedlock.AcquireOptions{
		MaxWait: 5 * time.Second, // gives up if the name is busy
		MaxHold: 8 * time.Second, // the old expiry: frees a lock that nobody unlocks
	})
	if err != nil {
		return ctx, nil, err
	}
	work, cancel := lock.Context(ctx) // carries the fence
	unlock := func() error {
		defer cancel()
		return lock.Release(ctx)
	}
	return work, unlock, nil
}

type orderService struct {
	locks  Locks
	orders orderTable
}

// ship drops the error of unlock after a success. So setState must return nil only if its write has
// committed.
func (s orderService) ship(ctx context.Context, id int64, pack func()) (err error) {
	ctx, unlock, err := s.locks.Lock(ctx, fmt.Sprint("order/", id)) // was unlock, err := …
	if err != nil {
		return err
	}
	defer func() {
		unlockErr := unlock()
		if err != nil { // after the commit, a failed unlock must not make the caller retry
			err = errors.Join(err, unlockErr)
		}
	}()
	pack()
	return s.orders.setState(ctx, id, "shipped")
}

// orderTable stands for a repository on a handle of postgres.OpenSQL, which takes the fence from
// each query's context.
type orderTable struct{ store *memstore.Store }

func (t orderTable) setState(ctx context.Context, id int64, state string) error {
	f, _ := fencedstore.FromContext(ctx)
	ctx = context.WithoutCancel(ctx) // as if the holder had not noticed the loss yet
	return t.store.Write(ctx, f, strconv.FormatInt(id, 10), []byte(state))
}

// A service that calls Lock and Unlock keeps that shape. Its Lock also returns the context from
// Lock.Context, and its queries use that context.
func Example_lockAndUnlock() {
	rdb, disconnect := connect()
	defer disconnect()
	store := memstore.New()
	locker, err := fencedlock.New(rdb, &fencedlock.Options{
		Stores: []fencedstore.Claimer{store},
	})
	if err != nil {
		panic(err)
	}
	defer func() { _ = locker.Close() }()
	s := orderService{Locks{locker}, orderTable{store}}
	ctx := context.Background()

	fmt.Println(s.ship(ctx, 7, func() {}))

	err = s.ship(ctx, 8, func() {
		rdb.FlushAll(ctx) // the holder is paused, and its lock expires
		other, _ := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
		defer func() { _ = other.Close() }()
		fmt.Println(other.Do(ctx, "order/8", nil, func(ctx context.Context, _ fencedstore.Fence) error {
			return s.orders.setState(ctx, 8, "cancelled")
		}))
	})
	state, _ := store.Read(ctx, "8")
	fmt.Println("refused:", errors.Is(err, fencedstore.ErrStale), string(state))
	// Output:
	// <nil>
	// <nil>
	// refused: true cancelled
}

package fencedlock_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// demoSet returns a Locker that holds "account/1" and "account/2".
func demoSet() (locker *fencedlock.Locker, set *fencedlock.LockSet, stop func()) {
	rdb, disconnect := connect()
	locker, err := fencedlock.New(rdb, nil)
	if err != nil {
		panic(err)
	}
	if set, err = locker.AcquireMany(context.Background(), []string{"account/2", "account/1"}, nil); err != nil {
		panic(err)
	}
	return locker, set, func() {
		_ = locker.Close()
		disconnect()
	}
}

func ExampleLocker_DoMany() {
	locker, _, stop := demoSet()
	defer stop()
	err := locker.DoMany(context.Background(), []string{"account/8", "account/7"}, nil, func(_ context.Context, fences []fencedstore.Fence) error {
		fmt.Println(fences[0].Resource, fences[1].Resource)
		return nil
	})
	fmt.Println(err)
	// Output:
	// account/7 account/8
	// <nil>
}

func ExampleLocker_TryDoMany() {
	locker, _, stop := demoSet()
	defer stop()
	err := locker.TryDoMany(context.Background(), []string{"account/0", "account/1"}, nil, func(context.Context, []fencedstore.Fence) error {
		return nil
	})
	if held, ok := errors.AsType[*fencedlock.HeldError](err); ok {
		fmt.Println(held.Resource, "is held")
	}
	// Output: account/1 is held
}

func ExampleLocker_AcquireMany() {
	locker, _, stop := demoSet()
	defer stop()
	set, err := locker.AcquireMany(context.Background(), []string{"stock", "orders", "stock"}, nil)
	if err != nil {
		panic(err)
	}
	fmt.Println(len(set.Fences()), set.Release(context.Background()))
	// Output: 2 <nil>
}

func ExampleLocker_TryAcquireMany() {
	locker, _, stop := demoSet()
	defer stop()
	_, err := locker.TryAcquireMany(context.Background(), []string{"account/2", "account/3"}, nil)
	fmt.Println(errors.Is(err, fencedlock.ErrHeld))
	// Output: true
}

func ExampleLockSet_Context() {
	_, set, stop := demoSet()
	defer stop()
	ctx, cancel := set.Context(context.Background())
	defer cancel()
	held, _ := fencedstore.Tenures(ctx)
	fmt.Println(len(held), "fences")
	// Output: 2 fences
}

func ExampleLockSet_Fences() {
	_, set, stop := demoSet()
	defer stop()
	for _, f := range set.Fences() {
		fmt.Println(f.Resource)
	}
	// Output:
	// account/1
	// account/2
}

func ExampleLockSet_Err() {
	locker, set, stop := demoSet()
	defer stop()
	fmt.Println(set.Err())
	_ = locker.Close()
	fmt.Println(errors.Is(set.Err(), fencedlock.ErrLost))
	// Output:
	// <nil>
	// true
}

func ExampleLockSet_Release() {
	_, set, stop := demoSet()
	defer stop()
	fmt.Println(set.Release(context.Background()), set.Err())
	// Output: <nil> fencedlock: released
}

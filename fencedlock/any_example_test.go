package fencedlock_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// demoSlots returns a Locker that holds "export/1" and "export/2".
func demoSlots() (locker *fencedlock.Locker, stop func()) {
	locker, _, stop = demoSet()
	if _, err := locker.AcquireMany(context.Background(), []string{"export/1", "export/2"}, nil); err != nil {
		panic(err)
	}
	return locker, stop
}

func ExampleLocker_DoAny() {
	locker, stop := demoSlots()
	defer stop()
	ctx := context.Background()

	slots := []string{"export/1", "export/2", "export/3"}
	err := locker.DoAny(ctx, slots, nil, func(_ context.Context, f fencedstore.Fence) error {
		fmt.Println("working in", f.Resource)
		return nil
	})
	fmt.Println(err)
	// Output:
	// working in export/3
	// <nil>
}

func ExampleLocker_AcquireAny() {
	locker, stop := demoSlots()
	defer stop()
	lock, err := locker.AcquireAny(context.Background(), []string{"export/2", "export/3"}, nil)
	if err != nil {
		panic(err)
	}
	fmt.Println(lock.Fence().Resource, lock.Release(context.Background()))
	// Output: export/3 <nil>
}

func ExampleLocker_TryAcquireAny() {
	locker, stop := demoSlots()
	defer stop()
	_, err := locker.TryAcquireAny(context.Background(), []string{"export/1", "export/2"}, nil)
	fmt.Println(errors.Is(err, fencedlock.ErrHeld))
	// Output: true
}

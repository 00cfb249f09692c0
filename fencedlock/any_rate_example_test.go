package fencedlock_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

func callTwiceAMinute(ctx context.Context, locker *fencedlock.Locker, callAPI func(context.Context) error) error {
	twoAMinute := &fencedlock.AcquireOptions{
		KeepFor: time.Minute,
		TTL:     time.Minute,
		Stores:  []fencedstore.Claimer{}, // only if callAPI runs no SQL
	}
	err := locker.TryDoAny(ctx, []string{"api/1", "api/2"}, twoAMinute, func(ctx context.Context, _ fencedstore.Fence) error {
		return callAPI(ctx)
	})
	if held, ok := errors.AsType[*fencedlock.HeldError](err); ok {
		return fmt.Errorf("try again in %v", held.TTL)
	}
	return err
}

// Two slots that are each kept for a minute allow two calls a minute.
func ExampleLocker_TryDoAny() {
	locker, stop := demoSlots()
	defer stop()
	callAPI := func(context.Context) error {
		fmt.Println("called")
		return nil
	}

	for range 3 {
		if err := callTwiceAMinute(context.Background(), locker, callAPI); err != nil {
			fmt.Println("not called")
		}
	}
	// Output:
	// called
	// called
	// not called
}

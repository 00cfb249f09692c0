package leader_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/leader"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

func Example() {
	store := memstore.New()
	fencer, err := leader.New("scheduler", []fencedstore.Claimer{store}, nil)
	if err != nil {
		panic(err)
	}
	// This stands for a request to etcd, ZooKeeper or Kubernetes.
	elected := "a"
	confirm := func(me string) leader.ConfirmFunc {
		return func(context.Context) (bool, error) { return elected == me, nil }
	}

	err = fencer.Do(context.Background(), confirm("a"), func(ctx context.Context, f fencedstore.Fence) error {
		elected = "b" // while a is paused
		if _, err := fencer.Claim(context.Background(), confirm("b")); err != nil {
			return err
		}
		return store.Write(ctx, f, "plan", []byte("outdated"))
	})
	fmt.Println(errors.Is(err, fencedstore.ErrStale), errors.Is(err, leader.ErrDeposed))
	// Output: true true
}

package filestore_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/filestore"
)

func Example() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "reports")
	if err != nil {
		panic(err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	files, err := filestore.Open(dir, nil)
	if err != nil {
		panic(err)
	}

	// A Locker issues and claims the fences if its Options.Stores has the store.
	paused := fencedstore.Fence{Resource: "reports", ID: 41, Holder: fencedstore.NewHolder()}
	successor := fencedstore.Fence{Resource: "reports", ID: 42, Holder: fencedstore.NewHolder()}
	fmt.Println(files.Claim(ctx, paused), files.Claim(ctx, successor))

	fmt.Println(files.WriteFile(ctx, successor, "2026/12.csv", []byte("final")))
	fmt.Println(files.WriteFile(ctx, paused, "2026/12.csv", []byte("draft")))

	data, err := os.ReadFile(filepath.Join(dir, "2026", "12.csv"))
	fmt.Println(string(data), err)
	// Output:
	// <nil> <nil>
	// <nil>
	// filestore: write "2026/12.csv": fencedstore: fence 41 on "reports" is stale: the store has fence 42, from a newer holder, or from fenced raise or forget
	// final <nil>
}

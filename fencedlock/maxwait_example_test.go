package fencedlock_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// A handler gives up early enough that a request which does get the lock has time for its work.
func Example_requestHandler() {
	rdb, disconnect := connect()
	defer disconnect()
	locker, err := fencedlock.New(rdb, nil)
	if err != nil {
		panic(err)
	}
	defer func() { _ = locker.Close() }()
	withdraw := func(context.Context, fencedstore.Fence) error { return nil }

	handle := func(ctx context.Context, w http.ResponseWriter) {
		opts := &fencedlock.AcquireOptions{MaxWait: 500 * time.Millisecond}
		err := locker.Do(ctx, "account/42", opts, withdraw)
		switch {
		case errors.Is(err, fencedlock.ErrHeld) && !errors.Is(err, fencedlock.ErrUnavailable):
			http.Error(w, "the account is busy", http.StatusTooManyRequests)
		case err != nil:
			http.Error(w, "internal error", http.StatusInternalServerError)
		}
	}

	ctx := context.Background()
	if _, err := locker.Acquire(ctx, "account/42", nil); err != nil { // another request is at work
		panic(err)
	}
	response := httptest.NewRecorder()
	handle(ctx, response)
	fmt.Println(response.Code, response.Body)
	// Output: 429 the account is busy
}

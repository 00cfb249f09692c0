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

func serveWithdrawal(ctx context.Context, w http.ResponseWriter, locker *fencedlock.Locker, withdraw func(context.Context) error) {
	opts := &fencedlock.AcquireOptions{MaxWait: 500 * time.Millisecond}
	var began, finished bool
	err := locker.Do(ctx, "account/42", opts, func(ctx context.Context, _ fencedstore.Fence) error {
		began = true
		err := withdraw(ctx)
		finished = err == nil
		return err
	})
	switch {
	case finished: // even if the lock was lost after the commit
		w.WriteHeader(http.StatusNoContent)
	case began: // do not invite a retry
		http.Error(w, "the withdrawal may have been made", http.StatusInternalServerError)
	case errors.Is(err, fencedlock.ErrHeld) && !errors.Is(err, fencedlock.ErrUnavailable):
		http.Error(w, "the account is busy", http.StatusTooManyRequests)
	default:
		http.Error(w, "try again", http.StatusServiceUnavailable)
	}
}

// A handler gives up early enough that a request which does get the lock has time for its work.
func Example_requestHandler() {
	rdb, disconnect := connect()
	defer disconnect()
	locker, err := fencedlock.New(rdb, nil)
	if err != nil {
		panic(err)
	}
	defer func() { _ = locker.Close() }()
	withdraw := func(context.Context) error { return nil }

	ctx := context.Background()
	if _, err := locker.Acquire(ctx, "account/42", nil); err != nil { // another request is at work
		panic(err)
	}
	response := httptest.NewRecorder()
	serveWithdrawal(ctx, response, locker, withdraw)
	fmt.Println(response.Code, response.Body)
	// Output: 429 the account is busy
}

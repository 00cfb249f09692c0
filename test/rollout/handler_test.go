package rollout_test

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// serveWithdrawal is the request handler of docs/locks.md, and of fencedlock's example.
func serveWithdrawal(ctx context.Context, w http.ResponseWriter, locker *fencedlock.Locker, store fencedstore.TxStore[*sql.Tx], withdraw txWork) {
	opts := &fencedlock.AcquireOptions{MaxWait: 500 * time.Millisecond}
	err := fencedlock.DoTx(ctx, locker, store, []string{"account/42"}, opts, func(ctx context.Context, tx *sql.Tx) error {
		return withdraw(ctx, tx) // writes only through tx, and leaves the commit to DoTx
	})
	switch {
	case err == nil:
		w.WriteHeader(http.StatusNoContent)
	case errors.Is(err, fencedstore.ErrUnknownOutcome): // do not invite a retry
		http.Error(w, "the withdrawal may have been made", http.StatusInternalServerError)
	case errors.Is(err, errInsufficient): // your own refusal
		http.Error(w, "insufficient funds", http.StatusUnprocessableEntity)
	case errors.Is(err, fencedlock.ErrHeld) && !errors.Is(err, fencedlock.ErrUnavailable):
		http.Error(w, "the account is busy", http.StatusTooManyRequests)
	default: // nothing was committed
		http.Error(w, "try again", http.StatusServiceUnavailable)
	}
}

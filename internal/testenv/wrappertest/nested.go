package wrappertest

import (
	"context"

	"github.com/fenced-go/fenced/fencedstore"
)

// fileStore is a store outside the database.
type fileStore struct{}

// Claim implements [fencedstore.Claimer].
func (fileStore) Claim(context.Context, fencedstore.Fence) error { return nil }

func innerLockOfAnotherStoreLeavesTheOuterFence(w Client) {
	lockFile := func(ctx context.Context, resource string) context.Context {
		ctx, _, err := acquire(ctx, resource, 1, fileStore{})
		check(w.T, err)
		return ctx
	}
	want := func(ctx context.Context, what string, want error) {
		w.resetBalance()
		balance := int64(100)
		for name, send := range w.waysToSend(ctx, PayOne) {
			w.Want(what+", "+name, send(), want)
			if want == nil {
				balance--
			}
		}
		w.WantBalance(balance)
	}
	account, _ := w.lock(w.T.Context(), "account", 1)
	file := lockFile(account, "file")
	want(file, "held", nil)
	want(lockFile(file, "other file"), "two files", nil)
	w.Want("an open transaction", w.InTx(account, func(tx Handle) error {
		defer w.wantGuarded("account")
		return tx.Exec(file, PayOne)
	}), nil)
	want(lockFile(lockFile(w.T.Context(), "file"), "other file"), "only files", fencedstore.ErrNotClaimed)
	w.lock(w.T.Context(), "account", 2)
	want(file, "overtaken", fencedstore.ErrStale)
}

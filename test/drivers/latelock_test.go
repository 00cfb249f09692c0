package drivers_test

import (
	"context"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv/wrappertest"
)

func TestLockCanBeTakenAfterCreateInBatchesOfGORM(t *testing.T) {
	t.Parallel()
	forClients(t, sqlDrivers, func(w wrappertest.Client) {
		l := newLocker(w, locktest.Start(w.T))
		err := openGORM(w.T, w.DB, false).WithContext(w.T.Context()).Transaction(func(tx *gorm.DB) error {
			check(w.T, tx.CreateInBatches([]Account{{ID: 1}, {ID: 2}, {ID: 3}}, 2).Error)
			return l.Do(w.T.Context(), w.T.Name(), nil, func(ctx context.Context, _ fencedstore.Fence) error {
				return payGORM(tx.WithContext(ctx), 1)
			})
		})
		w.Want("transaction", err, nil)
		w.WantBalance(99)
	})
}

func TestSecondLockOfAnAccountLeavesItsOwnTransactionAlive(t *testing.T) {
	t.Parallel()
	forClients(t, allClients, func(w wrappertest.Client) {
		l := newLocker(w, locktest.Start(w.T))
		ctx, cancel := context.WithTimeout(w.T.Context(), 20*time.Second)
		defer cancel()
		w.Want("commit", w.InTx(ctx, func(tx wrappertest.Handle) error {
			pay := func(ctx context.Context, _ fencedstore.Fence) error { return tx.Exec(ctx, wrappertest.PayOne) }
			w.Want("first", l.Do(ctx, "acct/1", nil, pay), nil)
			w.Want("second", l.Do(ctx, "acct/2", nil, pay), nil)
			w.Want("third", l.Do(ctx, "acct/1", nil, pay), fencedstore.ErrInvalidArgument)
			return nil
		}), nil)
		w.WantBalance(98)
	})
}

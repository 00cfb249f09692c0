package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/fenced-go/fenced/examples/billing/service"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

// memoryLedger is a service.Ledger on a memstore. It is safe for concurrent use.
type memoryLedger struct {
	store  *memstore.Store
	admin  fencedstore.Fence // never stale, because no worker locks its resource
	unsafe bool              // all workers write with the admin fence, and may bill twice
	mu     sync.Mutex        // one transaction at a time, so that none conflicts
}

// customer is the record that the memstore holds for one account.
type customer struct {
	service.Account
	Invoices []service.Invoice
}

func (c customer) billed(night time.Time) bool {
	return slices.ContainsFunc(c.Invoices, func(inv service.Invoice) bool { return inv.Night.Equal(night) })
}

const accountPrefix, outboxPrefix = "account/", "outbox/"

func accountKey(id int64) string { return fmt.Sprintf("%s%019d", accountPrefix, id) }

func newMemoryLedger(ctx context.Context, accounts int, unsafe bool) (*memoryLedger, error) {
	admin := fencedstore.Fence{Resource: "examples/billing/admin", ID: 1, Holder: fencedstore.NewHolder()}
	m := &memoryLedger{store: memstore.New(), admin: admin, unsafe: unsafe}
	if err := m.store.Claim(ctx, admin); err != nil {
		return nil, err
	}
	return m, m.store.InTx(ctx, admin, func(tx *memstore.Tx) (err error) {
		for id := int64(1); id <= int64(accounts) && err == nil; id++ {
			err = write(tx, accountKey(id), customer{Account: newAccount(id)})
		}
		return err
	})
}

// inTx runs fn under the fence of ctx.
func (m *memoryLedger) inTx(ctx context.Context, fn func(*memstore.Tx) error) (err error) {
	f := m.admin
	if !m.unsafe {
		if f, err = fencedstore.FromContext(ctx); err != nil {
			return err
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.store.InTx(ctx, f, fn)
}

// Unbilled implements service.Ledger. Every account's first night is the demo's fixed date.
func (m *memoryLedger) Unbilled(ctx context.Context, last time.Time) (due []service.Due, err error) {
	err = each(ctx, m, accountPrefix, func(c customer) {
		for n := night; !n.After(last); n = n.AddDate(0, 0, 1) {
			if !c.billed(n) {
				due = append(due, service.Due{AccountID: c.ID, Night: n})
			}
		}
	})
	return due, err
}

// Account implements service.Ledger.
func (m *memoryLedger) Account(ctx context.Context, id int64) (a service.Account, err error) {
	err = m.inTx(ctx, func(tx *memstore.Tx) error { return read(tx, accountKey(id), &a) })
	return a, err
}

// Bill implements service.Ledger.
func (m *memoryLedger) Bill(ctx context.Context, inv service.Invoice, e service.Email) error {
	return m.inTx(ctx, func(tx *memstore.Tx) error {
		var c customer
		if err := read(tx, accountKey(inv.AccountID), &c); err != nil {
			return err
		}
		if c.billed(inv.Night) && !m.unsafe {
			return errors.New("billed already")
		}
		c.Invoices = append(c.Invoices, inv)
		c.Balance += inv.Amount
		return errors.Join(write(tx, accountKey(c.ID), c), write(tx, outboxPrefix+e.Key, e))
	})
}

// Unsent implements service.Ledger.
func (m *memoryLedger) Unsent(ctx context.Context) (emails []service.Email, err error) {
	err = each(ctx, m, outboxPrefix, func(e service.Email) { emails = append(emails, e) })
	return emails, err
}

// MarkSent implements service.Ledger.
func (m *memoryLedger) MarkSent(ctx context.Context, key, _ string) error {
	return m.inTx(ctx, func(tx *memstore.Tx) error { return tx.Write(outboxPrefix+key, nil) })
}

func (m *memoryLedger) audit(ctx context.Context) (a audit, err error) {
	err = each(fencedstore.NewContext(ctx, m.admin), m, accountPrefix, func(c customer) {
		nights := map[int64]bool{}
		for _, inv := range c.Invoices {
			nights[inv.Night.Unix()] = true
		}
		a.Accounts++
		a.Invoices += len(c.Invoices)
		a.Duplicates += len(c.Invoices) - len(nights)
		if c.Balance != openingBalance+c.Fee*int64(len(nights)) {
			a.WrongBalances++
		}
	})
	return a, err
}

// each calls fn with the values whose keys begin with prefix, in order.
func each[T any](ctx context.Context, m *memoryLedger, prefix string, fn func(T)) error {
	return m.inTx(ctx, func(tx *memstore.Tx) error {
		for _, key := range m.store.Keys(prefix) {
			var v T
			if err := read(tx, key, &v); err != nil {
				return err
			}
			fn(v)
		}
		return nil
	})
}

func read(tx *memstore.Tx, key string, v any) error {
	b, err := tx.Read(key)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, v)
}

func write(tx *memstore.Tx, key string, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return tx.Write(key, b)
}

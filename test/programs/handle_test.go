package programs_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"iter"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

var background = context.Background()

// handle runs steps on a pool, which may be bare or wrapped. Statements go to its innermost open
// transaction, if there is one.
type handle interface {
	supports(step) bool
	pin(context.Context) error
	unpin()
	// begin returns the context that a callback would get. resource is for DoTx.
	begin(ctx context.Context, s step, resource string) (context.Context, error)
	end(ctx context.Context, commitOrRollback op) error
	send(context.Context, call) reply

	inUse() int
	// askIdle sends query twice on each idle connection.
	askIdle(query string) []reply
	reconnect()
}

// call is a send step with its row IDs filled in.
type call struct {
	variant   variant
	wantsRows bool
	texts     []string
	args      [][]any // only a batch or a single statement has any
}

func (c call) prepareContext(ctx context.Context) context.Context {
	if c.variant == prepared {
		return ctx
	}
	return background
}

// reply is what a call has returned.
type reply struct {
	values []string
	err    error
	close  func() error // set if rows were left open
}

func (r *reply) add(next reply) {
	r.values = append(r.values, next.values...)
	r.err = cmp.Or(r.err, next.err)
}

func firstRow(row interface{ Scan(dest ...any) error }) reply {
	var value any
	switch err := row.Scan(&value); {
	case errors.Is(err, sql.ErrNoRows):
		return reply{}
	case err != nil:
		return reply{err: err}
	}
	if text, ok := value.([]byte); ok {
		value = string(text)
	}
	return reply{values: []string{fmt.Sprint(value)}}
}

// callback is a call such as InTx that is suspended inside its function, so that steps can use tx.
type callback[T any] struct {
	ctx    context.Context
	tx     T
	resume func()
	result error // first of the function, then of the call
}

var errRollback = errors.New("the program rolls back")

// suspend makes the call. The result is nil unless the call has ended without running its function.
func suspend[T any](call func(fn func(context.Context, T) error) error) *callback[T] {
	c := &callback[T]{}
	next, stop := iter.Pull2(func(yield func(context.Context, T) bool) {
		c.result = call(func(ctx context.Context, tx T) error {
			yield(ctx, tx)
			return c.result
		})
	})
	c.resume = stop
	c.ctx, c.tx, _ = next()
	return c
}

func suspendDoTx[T any](ctx context.Context, l *fencedlock.Locker, store fencedstore.Claimer, txStore fencedstore.TxStore[T], resource string) *callback[T] {
	return suspend(func(fn func(context.Context, T) error) error {
		return fencedlock.DoTx(ctx, l, txStore, []string{resource}, &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{store}}, fn)
	})
}

func (c *callback[T]) end(commitOrRollback op) error {
	if commitOrRollback == rollback {
		c.result = errRollback
	}
	c.resume()
	if errors.Is(c.result, errRollback) && !errors.Is(c.result, fencedstore.ErrUnknownOutcome) {
		return nil
	}
	return c.result
}

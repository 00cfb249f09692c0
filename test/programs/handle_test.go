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

// handle runs steps on a connection pool, with or without fenced's wrapper. Statements go to the
// innermost open transaction, if any.
type handle interface {
	supports(step) bool
	pin(context.Context) error
	unpin()
	// begin starts a transaction, and returns the context for its statements. resource is the lock
	// that DoTx takes.
	begin(ctx context.Context, s step, resource string) (context.Context, error)
	end(ctx context.Context, commitOrRollback op) error
	send(context.Context, call) reply

	inUse() int
	// askIdle sends query twice on each idle connection, to reveal a transaction left open.
	askIdle(query string) []reply
	reconnect()
}

// call is the SQL and the arguments that a send step passes to the driver.
type call struct {
	variant   variant
	wantsRows bool
	texts     []string
	args      [][]any // arguments per statement; none in a multi-statement string
}

func (c call) prepareContext(ctx context.Context) context.Context {
	if c.variant == prepared {
		return ctx
	}
	return background
}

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

// callback is a paused call of InTx or DoTx. Its transaction stays open for the program's later
// steps.
type callback[T any] struct {
	ctx    context.Context
	tx     T
	resume func()
	result error // the callback's return value, then that of InTx or DoTx
}

var errRollback = errors.New("the program rolls back")

// suspend starts call, and returns once call has entered fn. If call fails earlier, the field
// result holds its error.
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

package redisstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
)

// ErrCommand says that the fence was accepted and a command failed. For details, use errors.As with
// *[CommandError].
var ErrCommand = errors.New("redisstore: command failed")

// CommandError says which command of a pipeline failed. It matches [ErrCommand].
//
// The commands before the failed one have taken effect, because Redis has no rollback. By default,
// the commands after it did not run.
//
// With Options.ContinueOnError, every command runs and has its own result. The call returns the
// first error.
type CommandError struct {
	// Index is the zero-based position of the failed command in the pipeline.
	Index int
	// Err is the error from Redis.
	Err error
}

func (e *CommandError) Error() string {
	return fmt.Sprintf("%v after %d had taken effect: %v", ErrCommand, e.Index, e.Err)
}

// Is makes errors.Is(e, ErrCommand) true.
func (e *CommandError) Is(target error) bool { return target == ErrCommand }

// Unwrap returns the error from Redis.
func (e *CommandError) Unwrap() error { return e.Err }

// Pipelined runs the commands that fn queues, in one step that no other client interrupts, if f is
// the newest claim. Their results are set when Pipelined returns, as with go-redis's TxPipelined.
// Unlike TxPipelined, it does not return a command's redis.Nil, and it stops at the first failed
// command unless Options.ContinueOnError is set. The client's timeouts apply.
//
// Pipelined accepts non-blocking commands on strings, keys, hashes, lists, sets, sorted sets and
// streams, and PUBLISH. On a Cluster, all keys need the hash tag of f.Resource. For anything else,
// or a command with too few arguments, it returns a [fencedstore.ErrInvalidArgument].
//
// go-redis's retries never apply the commands twice. After a [fencedstore.ErrUnknownOutcome], they
// may have run. After an [ErrCommand], the commands before the failed one have taken effect. Any
// other error means that no command ran.
//
// # Several locks
//
// The fences that ctx has for other resources are checked too. To check f alone, use
// [fencedstore.WithoutFences]. How a fence is checked depends on its lock's Options.Stores:
//
//   - If that list includes this store, or one with the same client and prefix, the fence is
//     checked like f. If its claim is missing, the call fails with ErrNotClaimed.
//   - Otherwise the fence is skipped, unless it or a newer fence was claimed at this store.
//
// On a Cluster, a checked fence's resource needs the hash tag of f.Resource, or the call fails with
// ErrInvalidArgument. A skipped fence may have another tag, but confirming that it can be skipped
// then takes an extra round trip.
func (s *Store) Pipelined(ctx context.Context, f fencedstore.Fence, fn func(p redis.Pipeliner) error) error {
	if fn == nil {
		return pkg.Invalid("fn", "is nil")
	}
	fences := s.fences(ctx, f)
	if err := pkg.CheckCall(ctx, "write", fences.All...); err != nil {
		return err
	}
	q := &queue{Pipeliner: s.client.Pipeline()}
	err := fn(q)
	cmds := q.Cmds()
	spentMeanwhile := fencedstore.CheckSpent(ctx, fences.All...)
	if err = cmp.Or(err, q.err, spentMeanwhile); err != nil {
		return failAll(cmds, err)
	}
	b, err := newBatch(cmds, s.prefix)
	if err != nil {
		return failAll(cmds, err)
	}
	replies, err := s.exec(ctx, fences, b)
	if err := fencedstore.ReportWrite(txguard.WithFences(ctx, fences.All), err); err != nil {
		return failAll(cmds, err)
	}
	return b.setResults(replies)
}

// failAll sets err on each command, and returns it.
func failAll(cmds []redis.Cmder, err error) error {
	for _, cmd := range cmds {
		cmd.SetErr(err)
	}
	return err
}

// queue is the Pipeliner that the user's callback gets. It only collects commands, because sending
// them directly would bypass the guard.
type queue struct {
	redis.Pipeliner
	err error
}

// Exec always fails, and makes Store.Pipelined fail too.
func (q *queue) Exec(context.Context) ([]redis.Cmder, error) {
	q.err = pkg.Invalid("fn", "must only queue commands: they run when it returns")
	return nil, q.err
}

// Pipelined fails, because it would send unguarded commands.
func (q *queue) Pipelined(ctx context.Context, _ func(redis.Pipeliner) error) ([]redis.Cmder, error) {
	return q.Exec(ctx)
}

// TxPipelined fails, because it would send unguarded commands.
func (q *queue) TxPipelined(ctx context.Context, _ func(redis.Pipeliner) error) ([]redis.Cmder, error) {
	return q.Exec(ctx)
}

// Pipeline returns q, so that nested pipelines stay guarded.
func (q *queue) Pipeline() redis.Pipeliner { return q }

// TxPipeline returns q, so that nested pipelines stay guarded.
func (q *queue) TxPipeline() redis.Pipeliner { return q }

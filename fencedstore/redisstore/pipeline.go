package redisstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
)

// ErrCommand says that the fence was accepted and a command failed. Facts: *[CommandError].
var ErrCommand = errors.New("redisstore: command failed")

// CommandError is an [ErrCommand]. Redis has no rollback: the commands before the failed one
// have taken effect. Those after it did not run.
type CommandError struct {
	// Index counts the queued commands from 0.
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

// Pipelined runs the commands that fn queues, in one step that no other client interrupts, if f
// is the newest claim. Their results are set when it returns, as with go-redis's TxPipelined,
// except that [redis.Nil] is an error of its command only. The client's timeouts apply.
//
// It takes non-blocking writes to strings, keys, hashes, lists, sets, sorted sets and streams, of
// up to [MaxArgs] words each. On a Cluster all keys need the hash tag of f.Resource. Anything else
// is a [fencedstore.ErrInvalidArgument], and nothing is sent. Read with the client itself.
//
// go-redis's retries never apply the commands twice. Calling Pipelined again after a
// [fencedstore.ErrUnknownOutcome] can.
func (s *Store) Pipelined(ctx context.Context, f fencedstore.Fence, fn func(p redis.Pipeliner) error) error {
	if fn == nil {
		return pkg.Invalid("fn", "is nil")
	}
	if err := guard.Ready(ctx, f); err != nil {
		return err
	}
	q := &queue{Pipeliner: s.client.Pipeline()}
	err := fn(q)
	cmds := q.Cmds()
	if err = cmp.Or(err, q.err); err != nil {
		return failAll(cmds, err)
	}
	replies, err := s.exec(ctx, f, cmds)
	if err != nil {
		return failAll(cmds, fencedstore.ReportWrite(ctx, err))
	}
	for i, cmd := range cmds {
		if err, failed := replies[i].(error); failed {
			return failAll(cmds[i:], &CommandError{Index: i, Err: err})
		}
		cmd.SetErr(resultSetter(cmd)(replies[i]))
	}
	return nil
}

// failAll sets err on each command, and returns it.
func failAll(cmds []redis.Cmder, err error) error {
	for _, cmd := range cmds {
		cmd.SetErr(err)
	}
	return err
}

// exec returns the replies up to the first that is an error.
func (s *Store) exec(ctx context.Context, f fencedstore.Fence, cmds []redis.Cmder) ([]any, error) {
	l := idleLanes.take()
	defer idleLanes.put(l)
	keys := append(make([]string, 0, 1+len(cmds)), s.markKey(f.Resource))
	args := append(make([]any, 0, 4+6*len(cmds)), formatMark(f), l.id, l.seq)
	for _, cmd := range cmds {
		var err error
		if keys, err = s.appendKeys(keys, cmd); err != nil {
			return nil, err
		}
		args = append(append(args, len(cmd.Args()), cmd.Name()), cmd.Args()[1:]...)
	}
	reply, resent, err := execScript.run(ctx, s.client, f, keys, args)
	if replies, ran := reply.([]any); ran || err != nil {
		return replies, err
	}
	err = refusal(f, keys[0], fmt.Sprint(reply))
	if resent {
		cause := errors.New("it was sent again, and the copy was refused: " + err.Error())
		return nil, &fencedstore.UnknownOutcomeError{Op: execScript.op, Fence: f, Err: cause}
	}
	return nil, err
}

// queue is a pipeline that cannot send its commands, which would bypass the guard.
type queue struct {
	redis.Pipeliner
	err error
}

// Exec implements redis.Pipeliner.
func (q *queue) Exec(context.Context) ([]redis.Cmder, error) {
	q.err = pkg.Invalid("fn", "must only queue commands: they run when it returns")
	return nil, q.err
}

// Pipelined implements redis.Pipeliner.
func (q *queue) Pipelined(ctx context.Context, _ func(redis.Pipeliner) error) ([]redis.Cmder, error) {
	return q.Exec(ctx)
}

// TxPipelined implements redis.Pipeliner.
func (q *queue) TxPipelined(ctx context.Context, _ func(redis.Pipeliner) error) ([]redis.Cmder, error) {
	return q.Exec(ctx)
}

// Pipeline implements redis.Pipeliner.
func (q *queue) Pipeline() redis.Pipeliner { return q }

// TxPipeline implements redis.Pipeliner.
func (q *queue) TxPipeline() redis.Pipeliner { return q }

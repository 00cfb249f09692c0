package locktest

import (
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/redisnode"
)

// The operations of a Locker, as names for [Faults.Only].
const (
	Acquire = "acquire"
	Renew   = "renew"
	Release = "release"
	// Pass matches the requests of a hand-over: those that create, accept or discard a ticket.
	Pass = "pass"
)

// Faults is a hook that makes commands fail:
//
//	faults := locktest.NewFaults()
//	locker := server.Locker(t, nil, faults)
//	faults.Only(locktest.Renew).FailNext(3, nil)
//
// Add a Faults to a client before you create a Locker on that client. The client does not retry an
// injected fault, so its caller sees every one.
//
// [Faults.FailNext] and [Faults.LoseReply] count commands as follows:
//   - Each command in a pipeline counts separately.
//   - The commands with which go-redis sets up a connection are ignored.
//   - Clients and Lockers that share a Faults share its counts.
type Faults struct {
	mu       sync.Mutex
	only     []string
	fail     int
	failErr  error
	lose     int
	delay    time.Duration
	injected int
}

var _ redis.Hook = (*Faults)(nil)

// NewFaults returns a Faults that does nothing yet.
func NewFaults() *Faults { return &Faults{} }

// ErrInjected identifies the errors that [Faults] injects, unless the test supplied its own error.
// Check for it with errors.Is. These errors also wrap a network error: ECONNREFUSED if the command
// was not sent, or ECONNRESET if its reply was lost.
var ErrInjected = errors.New("locktest: injected fault")

type injectedError struct{ net.OpError }

func (e *injectedError) Error() string { return "locktest: injected: " + e.OpError.Error() }

// Is makes errors.Is(e, ErrInjected) true.
func (e *injectedError) Is(target error) bool { return target == ErrInjected }

// Unwrap returns the *net.OpError that a real network failure would produce.
func (e *injectedError) Unwrap() error { return &e.OpError }

func newInjectedError(op, syscall string, errno error) error {
	return &injectedError{net.OpError{Op: op, Net: "tcp", Err: os.NewSyscallError(syscall, errno)}}
}

// ServerError returns an error that looks like an error reply from Redis, for use with
// [Faults.FailNext]. Examples of text:
//   - "READONLY You can't write against a read only replica."
//   - "LOADING Redis is loading the dataset in memory"
func ServerError(text string) error { return serverError(text) }

type serverError string

func (e serverError) Error() string { return string(e) }

// RedisError implements [redis.Error].
func (serverError) RedisError() {}

// Only limits the faults to the named commands. A name is a Redis command, such as "get", or an
// operation of a Locker, such as [Renew]. Without names, all commands are affected again. It
// returns f.
func (f *Faults) Only(names ...string) *Faults {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.only = slices.Clone(names)
	return f
}

// FailNext makes the next n commands fail with err, without being sent. If err is nil, they fail
// with a "connection refused" error that matches [ErrInjected].
func (f *Faults) FailNext(n int, err error) {
	if err == nil {
		err = newInjectedError("dial", "connect", syscall.ECONNREFUSED)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.fail = n
	f.failErr = err
}

// LoseReply lets the next n commands run, but drops their replies: the caller gets an [ErrInjected]
// that looks like a broken connection. A command that fails anyway keeps its own error, and does
// not count toward n.
func (f *Faults) LoseReply(n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lose = n
}

// Delay makes every command wait for d before it is sent. Delay(0) turns this off. If a command's
// context is canceled or reaches its deadline during the wait, the command fails without being
// sent.
func (f *Faults) Delay(d time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.delay = d
}

// Heal ends all faults. The filter of [Faults.Only] stays.
func (f *Faults) Heal() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.fail = 0
	f.failErr = nil
	f.lose = 0
	f.delay = 0
}

// Injected returns how many commands have failed or lost their reply so far.
func (f *Faults) Injected() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.injected
}

// plan is what happens to one command.
type plan struct {
	delay time.Duration
	err   error // if set, the command fails with err and is not sent
	lose  bool
}

func (f *Faults) plan(cmd redis.Cmder) (p plan) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.appliesTo(cmd) {
		return p
	}
	p.delay = f.delay
	switch {
	case f.fail > 0:
		f.fail--
		f.injected++
		p.err = f.failErr
	case f.lose > 0:
		f.lose--
		f.injected++
		p.lose = true
	}
	return p
}

// setupCommands are the commands that go-redis sends by itself.
var setupCommands = []string{"hello", "auth", "client", "select", "readonly"}

func (f *Faults) appliesTo(cmd redis.Cmder) bool {
	name := strings.ToLower(cmd.Name())
	var script string
	if args := cmd.Args(); len(args) > 1 && (name == "evalsha" || name == "eval") {
		text, _ := args[1].(string)
		script = redisnode.ScriptName(text)
	}
	if len(f.only) == 0 {
		return !slices.Contains(setupCommands, name) && script != "register"
	}
	operation := scriptOperations[script]
	return slices.ContainsFunc(f.only, func(only string) bool {
		return strings.EqualFold(only, name) || (operation != "" && only == operation)
	})
}

// scriptOperations maps each Lua script's name to its operation, for Faults.Only.
var scriptOperations = map[string]string{
	"acquire": Acquire, "propose": Acquire, "legacy": Acquire,
	"renew": Renew, "mend": Renew,
	"release": Release, "keep": Release, "withdraw": Release,
	"pass": Pass,
}

// DialHook implements [redis.Hook]. It changes nothing.
func (f *Faults) DialHook(next redis.DialHook) redis.DialHook { return next }

// ProcessHook implements [redis.Hook].
func (f *Faults) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return clientFaults{Faults: f}.ProcessHook(next)
}

// ProcessPipelineHook implements [redis.Hook].
func (f *Faults) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return clientFaults{Faults: f}.ProcessPipelineHook(next)
}

// clientFaults is a Faults on one client. Its delays end with that client, because synctest.Test
// panics if a goroutine still sleeps.
type clientFaults struct {
	*Faults
	closed <-chan struct{} // nil unless the client is from a Server
}

// ProcessHook implements [redis.Hook].
func (f clientFaults) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		p := f.plan(cmd)
		if err := f.wait(ctx, p.delay); err != nil {
			cmd.SetErr(err)
			return err
		}
		if p.err != nil {
			cmd.SetErr(p.err)
			return p.err
		}
		err := next(ctx, cmd)
		if p.lose {
			return f.loseReply(cmd, err)
		}
		return err
	}
}

// ProcessPipelineHook implements [redis.Hook].
func (f clientFaults) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		plans := make([]plan, len(cmds))
		var sent []redis.Cmder
		var delay time.Duration
		for i, cmd := range cmds {
			plans[i] = f.plan(cmd)
			delay = max(delay, plans[i].delay)
			if plans[i].err == nil {
				sent = append(sent, cmd)
			}
		}
		if err := f.wait(ctx, delay); err != nil {
			return failAll(cmds, err)
		}
		var err error
		if len(sent) > 0 {
			err = next(ctx, sent)
		}
		return f.apply(cmds, plans, err)
	}
}

// apply injects the planned faults into cmds. Like a go-redis pipeline, it returns the error of the
// first command that failed.
func (f *Faults) apply(cmds []redis.Cmder, plans []plan, err error) error {
	for i, cmd := range cmds {
		switch {
		case plans[i].err != nil:
			cmd.SetErr(plans[i].err)
		case plans[i].lose:
			_ = f.loseReply(cmd, cmd.Err())
		}
	}
	for _, cmd := range cmds {
		if cmd.Err() != nil {
			return cmd.Err()
		}
	}
	return err
}

func failAll(cmds []redis.Cmder, err error) error {
	for _, cmd := range cmds {
		cmd.SetErr(err)
	}
	return err
}

// loseReply makes cmd fail with a connection reset. If cmd has already failed with err, loseReply
// keeps that error and saves the fault for a later command.
func (f *Faults) loseReply(cmd redis.Cmder, err error) error {
	if err != nil && !errors.Is(err, redis.Nil) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.lose++
		f.injected--
		return err
	}
	err = newInjectedError("read", "read", syscall.ECONNRESET)
	cmd.SetErr(err)
	return err
}

// wait sleeps for d, or until ctx ends or its deadline passes. It checks the
// deadline itself, because a Locker's contexts do not close Done at their
// deadline: they rely on go-redis to put the deadline on the socket.
func (f clientFaults) wait(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return nil
	}
	var err error
	if end, ok := ctx.Deadline(); ok && time.Until(end) < d {
		d = time.Until(end)
		err = context.DeadlineExceeded
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return err
	case <-ctx.Done():
		return ctx.Err()
	case <-f.closed:
		return redis.ErrClosed
	}
}

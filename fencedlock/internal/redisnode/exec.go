package redisnode

import (
	"context"
	"errors"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
)

// execEach runs one command for each request in one round trip, and parses the replies.
func execEach[Request, Reply any](ctx context.Context, n *Node, reqs []Request, build func(Request) command, parse func(Request, string) (Reply, error)) []backend.Result[Reply] {
	results := make([]backend.Result[Reply], len(reqs))
	set := func(i int, text string, err error) {
		if results[i].Err = err; err == nil {
			results[i].Reply, results[i].Err = parse(reqs[i], text)
		}
	}
	switch len(reqs) {
	case 0:
	case 1:
		text, err := n.exec(ctx, build(reqs[0]))
		set(0, text, err)
	default:
		commands := make([]command, len(reqs))
		for i, req := range reqs {
			commands[i] = build(req)
		}
		for i, r := range n.execAll(ctx, commands) {
			set(i, r.Reply, r.Err)
		}
	}
	return results
}

// exec runs one command. Concurrent calls may share a pipeline.
func (n *Node) exec(ctx context.Context, c command) (text string, err error) {
	if !n.cloned || !n.healthy.Load() {
		var cancel context.CancelFunc
		ctx, cancel = deadline.Arm(ctx)
		defer cancel()
	}
	if b := n.batcherFor(ctx, c.key); b != nil {
		text, err = n.processBatched(ctx, b, c)
	} else {
		text, err = n.process(ctx, c)
	}
	n.retryReadOnly(ctx, err, false, func() error {
		text, err = n.process(ctx, c)
		return err
	})
	if isNoScript(err) {
		text, err = n.process(ctx, c.withSource())
	}
	return text, n.observe(err)
}

// execAll runs commands in a pipeline.
func (n *Node) execAll(ctx context.Context, commands []command) []backend.Result[string] {
	ctx, cancel := deadline.Arm(ctx)
	defer cancel()
	results := n.processAll(ctx, commands)
	n.retryReadOnly(ctx, results[0].Err, true, func() error {
		results = n.processAll(ctx, commands)
		return results[0].Err
	})
	var indexes []int
	var evals []command
	for i, r := range results {
		if isNoScript(r.Err) {
			indexes, evals = append(indexes, i), append(evals, commands[i].withSource())
		}
	}
	if len(evals) > 0 {
		for i, r := range n.processAll(ctx, evals) {
			results[indexes[i]] = r
		}
	}
	for i := range results {
		results[i].Err = n.observe(results[i].Err)
	}
	return results
}

// process sends c once.
func (n *Node) process(ctx context.Context, c command) (string, error) {
	if err := n.awaitSentinel(ctx); err != nil {
		return "", err
	}
	cmd := n.newCmd(ctx, c)
	if n.cloned {
		_ = n.rdb.Process(ctx, cmd)
	} else if err := n.await(ctx, c.key, func(ctx context.Context) { _ = n.rdb.Process(ctx, cmd) }); err != nil {
		return "", err
	}
	return cmd.Result()
}

// processAll is process for a pipeline.
func (n *Node) processAll(ctx context.Context, commands []command) []backend.Result[string] {
	results := make([]backend.Result[string], len(commands))
	if len(commands) == 1 {
		results[0].Reply, results[0].Err = n.process(ctx, commands[0])
		return results
	}
	if err := n.awaitSentinel(ctx); err != nil {
		return backend.FailAll[string](len(commands), err)
	}
	p, done := newPipeline(n.rdb)
	defer done()
	cmds := make([]*redis.StringCmd, len(commands))
	for i, c := range commands {
		cmds[i] = n.newCmd(ctx, c)
		_ = p.Process(ctx, cmds[i])
	}
	if n.cloned {
		execPipeline(ctx, p)
	} else if err := n.await(ctx, commands[0].key, func(ctx context.Context) { execPipeline(ctx, p) }); err != nil {
		return backend.FailAll[string](len(commands), err)
	}
	for i, cmd := range cmds {
		results[i].Reply, results[i].Err = cmd.Result()
	}
	return results
}

// retryReadOnly calls resend while pooled connections lead to a demoted primary, whose
// address may now belong to the new one. go-redis drops a connection with each READONLY.
func (n *Node) retryReadOnly(ctx context.Context, err error, pipelined bool, resend func() error) {
	c, ok := n.pools.(*redis.Client)
	if !ok || !isReadOnly(err) {
		return
	}
	pipelined = pipelined && n.sentinel == nil // see newPipeline
	for left := idleConns(c, pipelined); left > 0 && ctx.Err() == nil; left-- {
		if !isReadOnly(resend()) || idleConns(c, pipelined) == 0 {
			return
		}
	}
}

// observe classifies the outcome of a command, and records whether Redis is healthy.
func (n *Node) observe(err error) error {
	if err != nil {
		err = n.classify(err)
	} else if !n.loggedIn.Load() {
		n.loggedIn.Store(true)
	}
	if backend.IsTransient(err) && !backend.ClientClosed(err) && !errors.Is(err, context.Canceled) {
		n.rediscover()
	}
	if healthy := !backend.IsTransient(err); healthy != n.healthy.Load() {
		n.healthy.Store(healthy)
		n.connected.CompareAndSwap(false, healthy)
	}
	return err
}

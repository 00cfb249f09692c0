package redisstore

import (
	"cmp"
	"context"
	_ "embed"
	"fmt"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/internal/embedded"
	"github.com/fenced-go/fenced/internal/redisscript"
)

var (
	//go:embed prelude.lua
	preludeSource string
	//go:embed claim.lua
	claimSource string
	//go:embed exec.lua
	execSource string
	//go:embed forget.lua
	forgetSource string

	claimScript  = newScript(claimSource)
	execScript   = newScript(execSource)
	forgetScript = newScript(forgetSource)
)

type script struct{ source, digest string }

func newScript(body string) script {
	source := embedded.WithLF(preludeSource + body)
	return script{source, redisscript.New(source).Hash()}
}

// run sends EVALSHA, and falls back to EVAL. The lists in args are concatenated into ARGV. Errors
// from go-redis are returned unwrapped.
func (s script) run(ctx context.Context, c redis.Cmdable, d *delivery, keys []string, args ...[]any) (any, error) {
	send := func(name, script string) (any, error) {
		size := 4 + len(keys)
		for _, list := range args {
			size += len(list)
		}
		words := append(make([]any, 0, size), name, script, len(keys))
		for _, key := range keys {
			words = append(words, key)
		}
		for _, list := range args {
			words = append(words, list...)
		}
		cmd := &observedCmd{Cmd: redis.NewCmd(ctx, append(words, d)...), delivery: d, mustDivert: isFullDuplex(c)}
		cmd.SetFirstKeyPos(3)
		// Use a pipeline, so that go-redis calls SetErr after every attempt. We need each attempt's
		// error to tell whether the script may have run.
		if _, err := c.Pipelined(ctx, func(p redis.Pipeliner) error { return p.Process(ctx, cmd) }); err != nil {
			return nil, err
		}
		return cmd.Result()
	}
	reply, err := send("evalsha", s.digest)
	if err != nil && redis.HasErrorPrefix(err, "NOSCRIPT") {
		reply, err = send("eval", s.source)
	}
	if redis.HasErrorPrefix(err, "SKIPPED") {
		return nil, cmp.Or(d.ctx.Err(), err)
	}
	return reply, err
}

func unexpectedReply(reply any) error {
	return fmt.Errorf("unexpected reply of type %T", reply)
}

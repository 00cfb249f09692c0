package redisstore

import (
	"context"
	_ "embed"
	"fmt"

	"github.com/redis/go-redis/v9"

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

	// claimScript sets the mark if the new ID is higher. On a resource without a mark, the ID must
	// exceed the highest ID that [Store.Forget] has deleted.
	claimScript = newScript(claimSource)
	// execScript runs a batch in these steps:
	//  1. If the call is a retry of one that already ran, return the saved replies.
	//  2. Check each fence against its mark.
	//  3. Check that the server knows and allows every command, because Redis cannot roll back.
	//     Redis 6.2 cannot check ACLs in advance, so there a denied command fails in step 4.
	//  4. Run the commands, and save their replies.
	execScript = newScript(execSource)
	// forgetScript deletes the given marks, except any that have changed since the caller read
	// them. It saves the highest deleted ID, to keep old holders locked out.
	forgetScript = newScript(forgetSource)
)

type script struct{ source, digest string }

func newScript(body string) script {
	source := preludeSource + body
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
		cmd := &observedCmd{redis.NewCmd(ctx, append(words, d)...), d}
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
		return send("eval", s.source)
	}
	return reply, err
}

func unexpectedReply(reply any) error {
	return fmt.Errorf("unexpected reply of type %T", reply)
}

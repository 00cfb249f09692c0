// Command stores compares filestore, httpfence and redisstore with the unguarded operations.
package main

import (
	"context"
	"errors"
	"time"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedstore"
)

var fence = fencedstore.Fence{Resource: "billing/2026-12", ID: time.Now().UnixMicro(), Holder: fencedstore.NewHolder()}

func main() {
	rounds.Main(func(ctx context.Context, p *rounds.Program) error {
		return errors.Join(compareFiles(ctx, p), compareHTTP(ctx, p), compareRedis(ctx, p))
	})
}

func plan(p *rounds.Program, name string, workers int) rounds.Plan {
	return rounds.Plan{Name: name, Workers: workers, Rounds: rounds.Pick(p, 100, 25), Slice: 100 * time.Millisecond}
}

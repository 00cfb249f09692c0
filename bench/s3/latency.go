package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/internal/testenv"
)

// latency is the simulated round-trip time to an S3 service in the same region.
const latency = 20 * time.Millisecond

func concurrent(ctx context.Context, p *rounds.Program, server *testenv.S3) error {
	api, _ := connect(server, latency)
	store, err := s3compat.Open(ctx, api, server.Bucket, nil)
	if err != nil {
		return err
	}
	resource, err := fill(ctx, store, "concurrent", 10_000)
	if err != nil {
		return err
	}
	bare := func(ctx context.Context, worker int) error {
		_, err := api.PutObject(ctx, &s3.PutObjectInput{Bucket: &server.Bucket, Key: new(fmt.Sprint("bare-", worker)), Body: bytes.NewReader(tenKiB)})
		return err
	}
	r, err := p.Compare(ctx, rounds.Plan{Name: "10 KiB, 32 goroutines, 20 ms", Rounds: rounds.Pick(p, 10, 3), Slice: time.Second, Workers: 32},
		rounds.Variant{Name: "put", Do: bare}, rounds.Variant{Name: "fenced_put", Do: resource.put})
	if err != nil {
		return err
	}
	p.Report.AtLeast("fenced_put_vs_put_32_20ms", r.Ratio(rounds.PerSecond, "fenced_put", "put"), 0.2)
	return nil
}

// takeover measures how long a new lock holder needs to take over a resource while the old holder
// keeps writing to it. It reports the worst of several tries.
func takeover(ctx context.Context, p *rounds.Program, server *testenv.S3) error {
	api, _ := connect(server, latency)
	older, err := s3compat.Open(ctx, api, server.Bucket, nil)
	if err != nil {
		return err
	}
	newer, err := s3compat.Open(ctx, api, server.Bucket, nil)
	if err != nil {
		return err
	}
	took := make([]float64, rounds.Pick(p, 30, 5))
	for i := range took {
		if took[i], err = claimAgainst(ctx, older, newer); err != nil {
			return err
		}
	}
	worst := slices.Max(took)
	p.Report.AtMost("busy_claim_max_seconds_20ms", rounds.Spread{Low: worst, Mid: worst, High: worst}, 1)
	return nil
}

func claimAgainst(ctx context.Context, older, newer *s3compat.Store) (seconds float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	f := fence("takeover")
	if err := older.Claim(ctx, f); err != nil {
		return 0, err
	}
	stopped := make(chan error, 1)
	go func() {
		var err error
		for err == nil {
			err = older.Put(ctx, f, "k", strings.NewReader("v"), nil)
		}
		stopped <- err
	}()
	time.Sleep(rand.N(15 * latency))
	began := time.Now()
	if err := newer.Claim(ctx, fence("takeover")); err != nil {
		return 0, err
	}
	seconds = time.Since(began).Seconds()
	if err := <-stopped; !errors.Is(err, fencedstore.ErrStale) {
		return 0, err
	}
	return seconds, nil
}

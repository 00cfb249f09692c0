package main

import (
	"bytes"
	"context"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/internal/testenv"
)

func publish(ctx context.Context, p *rounds.Program, server *testenv.S3) error {
	api, w := connect(server, 0)
	store, err := s3compat.Open(ctx, api, server.Bucket, nil)
	if err != nil {
		return err
	}
	f := fence("publish")
	if err := store.Claim(ctx, f); err != nil {
		return err
	}
	for _, c := range []struct {
		name           string
		size           int
		goal, requests float64 // goal is the maximum slowdown, or 0 for no limit
	}{
		{"4KiB", 4 << 10, 0, 8},
		{"32MiB", 32 << 20, 1.3, 7 + 32<<20/s3compat.DefaultPartSize},
	} {
		value := bytes.Repeat([]byte("v"), c.size)
		bare := func(ctx context.Context, _ int) error {
			_, err := api.PutObject(ctx, &s3.PutObjectInput{Bucket: &server.Bucket, Key: new("unfenced"), Body: bytes.NewReader(value)})
			return err
		}
		fenced := func(ctx context.Context, _ int) error {
			return store.Publish(ctx, f, "published", bytes.NewReader(value), nil)
		}
		r, err := p.Compare(ctx, rounds.Plan{
			Name: "ordinary object of " + c.name, Rounds: rounds.Pick(p, 20, 5), Slice: rounds.Pick(p, 500*time.Millisecond, 200*time.Millisecond), Workers: 1,
		}, rounds.Variant{Name: "put", Do: bare}, rounds.Variant{Name: "publish", Do: fenced})
		if err != nil {
			return err
		}
		name, ratio := "publish_vs_put_"+c.name, r.Ratio(rounds.P50, "publish", "put")
		if c.goal > 0 {
			p.Report.AtMost(name, ratio, c.goal)
		} else {
			p.Printf("\n%s %.2f (%.2f to %.2f), no goal\n", name, ratio.Mid, ratio.Low, ratio.High)
		}
		before := w.requests.Load()
		if err := fenced(ctx, 0); err != nil {
			return err
		}
		n := float64(w.requests.Load() - before)
		p.Report.AtMost("publish_"+c.name+"_requests", rounds.Spread{Low: n, Mid: n, High: n}, c.requests)
	}
	return nil
}

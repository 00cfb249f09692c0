package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

const (
	batchWorkers = 3
	batchJob     = 350 * time.Millisecond
	handlerJob   = 20 * time.Millisecond
	// handlerGap is the mean time between incoming requests.
	handlerGap = 100 * time.Millisecond
)

// measureBesideWorkers measures whether batch workers starve short requests. The workers acquire
// one lock in a loop. The result is the fraction of requests that still get that lock in time.
func measureBesideWorkers(ctx context.Context, p *rounds.Program, replicas []*replica) error {
	window := rounds.Pick(p, 20*time.Second, 3*time.Second)
	var served []float64
	for range rounds.Pick(p, 3, 1) {
		share, err := serveBesideWorkers(ctx, replicas[0], replicas[1:1+batchWorkers], window)
		if err != nil {
			return err
		}
		served = append(served, share)
	}
	p.Printf("  beside %d batch workers, requests served ÷ sent: %.2f\n", batchWorkers, rounds.SpreadOf(served).Mid)
	// Apply the goal only to a full run. A quick run has too few lock hand-offs to judge by.
	if !p.Quick {
		p.Report.AtLeast("overload_served_beside_workers", rounds.SpreadOf(served), 0.35)
	}
	return nil
}

func serveBesideWorkers(ctx context.Context, handlers *replica, workers []*replica, window time.Duration) (float64, error) {
	name := fmt.Sprint("shared/", rand.Uint64())
	now := time.Now()
	requests := arrivals{replicas: []*replica{handlers}, from: now, end: now.Add(window), meanGap: handlerGap, seed: rand.Uint64()}
	errs := make([]error, len(workers))
	var wg sync.WaitGroup
	for i, worker := range workers {
		wg.Go(func() {
			for errs[i] == nil && time.Now().Before(requests.end) {
				errs[i] = worker.updateFor(ctx, name, 0, batchJob)
			}
		})
	}
	share := requests.send(ctx, func(r *replica) bool {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		return r.updateFor(ctx, name, requestTimeout/2, handlerJob) == nil
	})
	wg.Wait()
	return share, errors.Join(errs...)
}

func (r *replica) updateFor(ctx context.Context, name string, maxWait, length time.Duration) error {
	const update = "UPDATE account SET balance = balance + 1 FROM pg_sleep($1) WHERE id = 0"
	return r.locker.Do(ctx, name, &fencedlock.AcquireOptions{MaxWait: maxWait}, func(ctx context.Context, _ fencedstore.Fence) error {
		_, err := r.wrapped.ExecContext(ctx, update, length.Seconds())
		return err
	})
}

package main

import (
	"context"
	"sync"
	"time"
)

// kind is a workload: an operation, and the number of goroutines that repeat it.
type kind struct {
	name    string
	workers int
	do      func(ctx context.Context, worker int) error
}

type tally struct {
	histogram
	errors int
	err    error // one of the errors, as an example
	took   time.Duration
}

func (t *tally) perSecond() float64 { return float64(t.n) / t.took.Seconds() }

func (t *tally) merge(other *tally) {
	t.histogram.merge(&other.histogram)
	t.errors += other.errors
	if t.err == nil {
		t.err = other.err
	}
	t.took = max(t.took, other.took)
}

// drive runs all workloads concurrently for d, and returns their results. Workload i runs rates[i]
// operations per second, or at full speed if rates is nil.
func drive(ctx context.Context, kinds []kind, rates []float64, d time.Duration) []tally {
	tallies := make([]tally, len(kinds))
	var all sync.WaitGroup
	var mu sync.Mutex
	for i, k := range kinds {
		interval := time.Duration(0)
		if rates != nil {
			interval = time.Duration(float64(k.workers) / rates[i] * float64(time.Second))
		}
		for n := range k.workers {
			all.Go(func() {
				first := interval * time.Duration(n) / time.Duration(k.workers)
				t := repeat(ctx, k, n, first, interval, d)
				mu.Lock()
				defer mu.Unlock()
				tallies[i].merge(t)
			})
		}
	}
	all.Wait()
	return tallies
}

// repeat runs k's operation once per interval, after an initial delay (first), until d has passed.
// If it falls behind schedule, it runs the overdue operations rather than skipping them.
func repeat(ctx context.Context, k kind, worker int, first, interval, d time.Duration) *tally {
	t := &tally{}
	began := time.Now()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for due := first; due < d && ctx.Err() == nil; due += interval {
		if early := due - time.Since(began); early > 0 {
			timer.Reset(early)
			select {
			case <-timer.C:
			case <-ctx.Done():
			}
		}
		if interval == 0 {
			due = time.Since(began)
			if due >= d {
				break
			}
		}
		if err := k.do(ctx, worker); err != nil {
			t.errors++
			t.err = err
		}
		t.add(time.Since(began) - due)
	}
	t.took = max(time.Since(began), d)
	return t
}

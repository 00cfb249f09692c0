package rounds

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"runtime/pprof"
	"time"
)

// Variant is one implementation of the benchmarked operation.
type Variant struct {
	// Name identifies the variant in tables, ratios and profiles.
	Name string
	// Do runs the operation once. worker is the calling goroutine's index, from 0. An error aborts
	// the comparison.
	//
	// ctx is never cancelled, because a cancellable context slows some variants down.
	Do func(ctx context.Context, worker int) error
	// Before and After, if not nil, run around each call of Do. They do not count towards its
	// latency.
	Before, After func(ctx context.Context, worker int) error
}

func (v Variant) once(ctx context.Context, worker int) (took time.Duration, end time.Time, err error) {
	if v.Before != nil {
		err = v.Before(ctx, worker)
	}
	began := time.Now()
	if err == nil {
		err = v.Do(ctx, worker)
	}
	end = time.Now()
	if err == nil && v.After != nil {
		err = v.After(ctx, worker)
	}
	return end.Sub(began), end, err
}

// Plan configures a comparison of variants.
type Plan struct {
	// Name is the heading of the table.
	Name string
	// Rounds is the number of time slices that each variant gets.
	Rounds int
	// Slice is the length of a time slice. An operation that is running at its end still completes.
	Slice time.Duration
	// Workers is the number of concurrent goroutines.
	Workers int
	// Rand shuffles the variants in each round.
	Rand *rand.Rand
}

// Run runs a warm-up round and then the measured rounds. If ctx is done, it stops after the current
// time slice.
//
// CPU profiles taken meanwhile carry the variant's name as the label "variant".
func (p Plan) Run(ctx context.Context, variants ...Variant) (*Result, error) {
	r := newResult(p, variants)
	w := newWorkers(p.Workers)
	for round := -1; round < p.Rounds; round++ {
		for _, i := range p.Rand.Perm(len(variants)) {
			s, err := w.labelled(ctx, p.Slice, variants[i])
			if err != nil {
				return nil, fmt.Errorf("%s: %s: %w", p.Name, variants[i].Name, err)
			}
			if round >= 0 {
				r.samples[i] = append(r.samples[i], s)
			}
		}
	}
	return r, nil
}

func (w *workers) labelled(ctx context.Context, length time.Duration, v Variant) (s Sample, err error) {
	if err := context.Cause(ctx); err != nil {
		return Sample{}, err
	}
	pprof.Do(context.WithoutCancel(ctx), pprof.Labels("variant", v.Name), func(ctx context.Context) {
		s, err = w.slice(ctx, length, v)
	})
	return s, err
}

// slice measures v for one time slice. It runs the GC first, so that v does not pay for the
// previous variant's garbage.
func (w *workers) slice(ctx context.Context, length time.Duration, v Variant) (Sample, error) {
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	began := time.Now()
	if err := w.run(ctx, began.Add(length), v); err != nil {
		return Sample{}, err
	}
	took := time.Since(began)
	runtime.ReadMemStats(&after)
	lat := w.latencies()
	n := float64(len(lat))
	return Sample{
		P50:       percentile(lat, 0.5),
		P99:       percentile(lat, 0.99),
		PerSecond: n / took.Seconds(),
		Allocs:    float64(after.Mallocs-before.Mallocs) / n,
	}, nil
}

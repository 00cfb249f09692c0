package rounds

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
	"time"
)

// Sample holds the measurements of one variant in one round.
type Sample struct {
	P50, P99 time.Duration
	// PerSecond is the combined throughput of all workers.
	PerSecond float64
	// Allocs is the number of heap allocations per operation, counted over all goroutines.
	Allocs float64
}

// Metric selects the figure by which variants are compared, such as [P50].
type Metric func(Sample) float64

// Metrics for [Result.Median] and [Result.Ratio]. P50 and P99 are in nanoseconds.
var (
	P50       Metric = func(s Sample) float64 { return float64(s.P50) }
	P99       Metric = func(s Sample) float64 { return float64(s.P99) }
	PerSecond Metric = func(s Sample) float64 { return s.PerSecond }
	Allocs    Metric = func(s Sample) float64 { return s.Allocs }
)

// Result holds the measurements of all variants and rounds of a Plan.
type Result struct {
	plan    Plan
	names   []string
	samples [][]Sample // by variant, then by round
}

func newResult(p Plan, variants []Variant) *Result {
	r := &Result{plan: p, samples: make([][]Sample, len(variants))}
	for _, v := range variants {
		r.names = append(r.names, v.Name)
	}
	return r
}

func (r *Result) of(m Metric, name string) []float64 {
	i := slices.Index(r.names, name)
	if i < 0 {
		panic("rounds: no variant " + name)
	}
	list := make([]float64, len(r.samples[i]))
	for round, s := range r.samples[i] {
		list[round] = m(s)
	}
	return list
}

// Median returns the median and quartiles of m over the named variant's rounds.
func (r *Result) Median(m Metric, name string) Spread { return spread(r.of(m, name)) }

// Ratio compares a variant with a baseline variant. For each round, it divides the variant's metric
// m by the baseline's. It returns the median and quartiles of these ratios.
func (r *Result) Ratio(m Metric, name, base string) Spread {
	list, under := r.of(m, name), r.of(m, base)
	for i := range list {
		list[i] /= under[i]
	}
	return spread(list)
}

// Spread holds the lower quartile, median and upper quartile of a list of values.
type Spread struct{ Low, Mid, High float64 }

// SpreadOf summarizes values that were measured without a [Plan].
func SpreadOf(list []float64) Spread { return spread(list) }

func spread(list []float64) Spread {
	list = slices.Clone(list)
	slices.Sort(list)
	return Spread{Low: quantile(list, 0.25), Mid: quantile(list, 0.5), High: quantile(list, 0.75)}
}

func quantile(sorted []float64, q float64) float64 {
	at := q * float64(len(sorted)-1)
	i := int(at)
	if i+1 == len(sorted) {
		return sorted[i]
	}
	return sorted[i] + (at-float64(i))*(sorted[i+1]-sorted[i])
}

// Quiet returns the latency ratio of a variant to a baseline in their fastest rounds. It compares
// the 10th percentiles of their p50 values.
//
// Slower rounds can hide a difference, because noise adds to both latencies.
func (r *Result) Quiet(name, base string) float64 { return r.quiet(name) / r.quiet(base) }

func (r *Result) quiet(name string) float64 {
	list := r.of(P50, name)
	slices.Sort(list)
	return quantile(list, 0.1)
}

// WriteTable prints each variant's medians. It also compares each variant's p50 with that of the
// first variant, using [Result.Ratio] and [Result.Quiet].
func (r *Result) WriteTable(w io.Writer) error {
	p := r.plan
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	_, _ = fmt.Fprintf(w, "\n%s: %d rounds of %v, workers: %d\n\n", p.Name, p.Rounds, p.Slice, p.Workers)
	_, _ = fmt.Fprintf(t, "p50 µs\tp99 µs\tper second\tallocs\tp50 ÷ %s\tquiet\t \n", r.names[0])
	for _, name := range r.names {
		_, _ = fmt.Fprintf(t, "%.0f\t%.0f\t%.0f\t%.1f\t%.2f\t%.2f\t %s\n",
			r.Median(P50, name).Mid/1e3, r.Median(P99, name).Mid/1e3,
			r.Median(PerSecond, name).Mid, r.Median(Allocs, name).Mid,
			r.Ratio(P50, name, r.names[0]).Mid, r.Quiet(name, r.names[0]), name)
	}
	return t.Flush()
}

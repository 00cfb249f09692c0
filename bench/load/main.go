package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := program(ctx, os.Stdout, os.Args)
	stop()
	if err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "load:", err)
		os.Exit(1)
	}
}

// These flags restore Postgres' default WAL settings. Without them, testenv would use its settings
// for tests, such as fsync=off.
var defaults = []string{
	"-c", "fsync=on", "-c", "full_page_writes=on", "-c", "synchronous_commit=on", "-c", "wal_level=replica",
}

func program(ctx context.Context, out io.Writer, args []string) (err error) {
	d := time.Minute
	if quick := os.Getenv("QUICK"); quick != "" && quick != "0" {
		d = 10 * time.Second
	}
	flags := flag.NewFlagSet(args[0], flag.ExitOnError)
	flags.DurationVar(&d, "for", d, "how long the load lasts")
	_ = flags.Parse(args[1:])
	_, _ = fmt.Fprintf(out, "%s %s/%s, %d CPUs, for %v\n", runtime.Version(), runtime.GOOS, runtime.GOARCH, runtime.NumCPU(), d)
	r, err := testenv.StartRedis("--save", "", "--appendonly", "no")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Stop()) }()
	p, err := testenv.StartPostgres(defaults...)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, p.Stop()) }()
	return run(ctx, out, r.DirectAddr(), p.DirectURL("postgres"), d)
}

const (
	// The warm-up finds the maximum rate. It lasts 1/warmUp as long as the measured phase.
	warmUp = 10
	// share is the fraction of the maximum rate at which the measured phase runs.
	share = 0.6
)

var (
	errFailed = errors.New("operations failed")
	errIdle   = errors.New("nothing was done")
	errGrown  = errors.New("grew under a steady load")
)

func run(ctx context.Context, out io.Writer, redisAddr, url string, d time.Duration) (err error) {
	// A run that falls behind schedule still does all its operations, so it can take much longer
	// than d.
	ctx, cancel := context.WithTimeout(ctx, 5*d+time.Minute)
	defer cancel()
	l := &load{}
	defer func() { err = errors.Join(err, l.close()) }()
	if err := l.open(ctx, redisAddr, url); err != nil {
		return err
	}
	kinds := l.kinds()
	most := drive(ctx, kinds, nil, d/warmUp)
	if err := verdict(kinds, most); err != nil {
		return err
	}
	rates := make([]float64, len(kinds))
	for i := range kinds {
		rates[i] = share * most[i].perSecond()
	}
	list := gauges(l.rdb)
	var series [][]float64
	watched := make(chan error, 1)
	go func() {
		var err error
		series, err = watch(ctx, list, d)
		watched <- err
	}()
	tallies := drive(ctx, kinds, rates, d)
	if err := errors.Join(<-watched, context.Cause(ctx)); err != nil {
		return err
	}
	if err := writeTallies(out, kinds, rates, tallies); err != nil {
		return err
	}
	grown, err := writeGrowth(out, list, series)
	if err == nil && len(grown) > 0 {
		err = fmt.Errorf("%w: %s", errGrown, strings.Join(grown, ", "))
	}
	return errors.Join(err, verdict(kinds, tallies), l.settle(ctx))
}

func verdict(kinds []kind, tallies []tally) error {
	var errs []error
	for i := range tallies {
		switch t := &tallies[i]; {
		case t.errors > 0:
			errs = append(errs, fmt.Errorf("%s: %w: %d of %d, one of them: %w", kinds[i].name, errFailed, t.errors, t.n, t.err))
		case t.n == 0:
			errs = append(errs, fmt.Errorf("%s: %w", kinds[i].name, errIdle))
		}
	}
	return errors.Join(errs...)
}

func writeTallies(w io.Writer, kinds []kind, rates []float64, tallies []tally) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	_, _ = fmt.Fprint(t, "\nasked per second\tdone\terrors\tp50 ms\tp90 ms\tp99 ms\tp99.9 ms\tmost ms\t \n")
	for i, k := range kinds {
		y := &tallies[i]
		_, _ = fmt.Fprintf(t, "%.0f\t%d\t%d", rates[i], y.n, y.errors)
		for _, q := range []float64{0.5, 0.9, 0.99, 0.999, 1} {
			_, _ = fmt.Fprintf(t, "\t%.2f", float64(y.quantile(q))/float64(time.Millisecond))
		}
		_, _ = fmt.Fprintf(t, "\t %s\n", k.name)
	}
	_, _ = fmt.Fprintf(t, "\n")
	return t.Flush()
}

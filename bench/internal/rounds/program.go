package rounds

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"runtime"
	"runtime/pprof"
	"slices"
	"time"
)

// Program holds the options and the output of a benchmark command.
type Program struct {
	// Report collects the results that have a goal, such as a maximum latency ratio. It is printed
	// when the benchmark ends.
	Report Report
	// Quick asks for a run of less than a minute.
	Quick bool

	once bool
	out  io.Writer
	rand *rand.Rand
}

// Pick chooses between two values of a benchmark setting, depending on whether QUICK=1 is set.
func Pick[T any](p *Program, full, quick T) T {
	if p.Quick {
		return quick
	}
	return full
}

// InQuick returns all variants in a full run. In a quick run it returns only the named variants, to
// save time.
func (p *Program) InQuick(variants []Variant, names ...string) []Variant {
	if !p.Quick {
		return variants
	}
	return slices.DeleteFunc(slices.Clone(variants), func(v Variant) bool { return !slices.Contains(names, v.Name) })
}

// Compare calls [Plan.Run] and prints the results as a table. If ONCE=1 is set, it measures only
// one round.
func (p *Program) Compare(ctx context.Context, plan Plan, variants ...Variant) (*Result, error) {
	plan.Rand = p.rand
	if p.once {
		plan.Rounds = 1
	}
	r, err := plan.Run(ctx, variants...)
	if err != nil {
		return nil, err
	}
	return r, r.WriteTable(p.out)
}

// Perm returns a random order in which to run n variants.
func (p *Program) Perm(n int) []int { return p.rand.Perm(n) }

// Write implements [io.Writer], so that benchmarks can print their own tables to p.
func (p *Program) Write(b []byte) (int, error) { return p.out.Write(b) }

// Printf adds text to the benchmark's output. It ignores write errors.
func (p *Program) Printf(format string, args ...any) { _, _ = fmt.Fprintf(p.out, format, args...) }

// timeout limits the whole benchmark, in case a lock hangs. The longest ones take a quarter of it.
const timeout = time.Hour

var (
	errMissed  = errors.New("goals missed")
	errTooLong = fmt.Errorf("the benchmark has not ended after %v", timeout)
)

// Main runs a benchmark command, and exits with status 1 on failure. It reads these environment
// variables:
//
//	QUICK=1   run for less than a minute, with noisier results
//	ONCE=1    run one round of each comparison, as a smoke test
//	CHECK=1   fail if a result misses its goal
func Main(run func(ctx context.Context, p *Program) error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := start(ctx, os.Stdout, os.Args, run)
	stop()
	if err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func start(ctx context.Context, out io.Writer, args []string, run func(context.Context, *Program) error) error {
	flags := flag.NewFlagSet(args[0], flag.ExitOnError)
	seed := flags.Uint64("seed", rand.Uint64(), "draws the order of the variants")
	cpu := flags.String("cpuprofile", "", "write a CPU profile, labelled by variant, to this `file`")
	mem := flags.String("memprofile", "", "write a profile of all allocations to this `file`")
	_ = flags.Parse(args[1:])
	p := &Program{Quick: set("QUICK"), once: set("ONCE"), out: out, rand: rand.New(rand.NewPCG(*seed, 0))}
	_, _ = fmt.Fprintf(out, "%s %s/%s, %d CPUs, seed %d, load %s\n",
		runtime.Version(), runtime.GOOS, runtime.GOARCH, runtime.GOMAXPROCS(0), *seed, load())
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errTooLong)
	defer cancel()
	err := profiled(*cpu, *mem, func() error { return run(ctx, p) })
	// The cause comes first, because the run's own error blames the call that was cut short.
	if err := errors.Join(context.Cause(ctx), err); err != nil {
		return err
	}
	if err := p.Report.Write(out); err != nil {
		return err
	}
	if n := p.Report.Missed(); n > 0 && set("CHECK") {
		return fmt.Errorf("%w: %d", errMissed, n)
	}
	return nil
}

func set(name string) bool { return os.Getenv(name) != "" && os.Getenv(name) != "0" }

func load() string {
	b, err := os.ReadFile("/proc/loadavg")
	if err != nil || len(b) < 4 {
		return "?"
	}
	return string(b[:4])
}

func profiled(cpu, mem string, f func() error) (err error) {
	if cpu != "" {
		file, err := os.Create(cpu)
		if err != nil {
			return err
		}
		defer func() { _ = file.Close() }()
		if err := pprof.StartCPUProfile(file); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
	}
	if mem == "" {
		return f()
	}
	runtime.MemProfileRate = 1 << 10
	file, err := os.Create(mem)
	if err != nil {
		return err
	}
	return errors.Join(f(), pprof.Lookup("allocs").WriteTo(file, 0), file.Close())
}

// CloseAll calls closers in reverse, so that a Locker is closed before the clients that it uses.
func CloseAll(closers []func() error) error {
	var errs []error
	for _, c := range slices.Backward(closers) {
		errs = append(errs, c())
	}
	return errors.Join(errs...)
}

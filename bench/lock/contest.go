package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/fenced-go/fenced/bench/internal/rounds"
)

var sizes = []struct{ processes, waiters int }{{1, 8}, {8, 8}, {64, 1}}

// contest benchmarks each lock implementation while many waiters compete for a single lock.
func contest(ctx context.Context, p *rounds.Program, addr string) error {
	for _, s := range sizes {
		size := fmt.Sprintf("%dx%d", s.processes, s.waiters)
		found, stuck := map[string][]outcome{}, map[string]int{}
		for round := range rounds.Pick(p, 5, 1) {
			for _, i := range p.Perm(len(contenders)) {
				lock := contenders[i].name
				skipped := p.Quick && lock != "fenced" && lock != "bare"
				if stuck[lock] > 0 || skipped {
					continue
				}
				m := match{addr: addr, lock: lock, name: fmt.Sprintf("%s:%s:%d", lock, size, round), waiters: s.waiters}
				o, err := m.play(ctx, s.processes, rounds.Pick(p, 2*time.Second, time.Second))
				switch {
				case errors.Is(err, errStuck):
					stuck[lock] = round + 1
				case err != nil:
					return fmt.Errorf("%s, %s: %w", size, lock, err)
				default:
					found[lock] = append(found[lock], o)
				}
			}
		}
		if err := writeContest(p, size, found); err != nil {
			return err
		}
		for lock, round := range stuck {
			p.Printf("%s waited for a free name until it was stopped in round %d, and was asked no more\n", lock, round)
		}
		ours := found["fenced"]
		p.Report.AtMost("drain_vs_ideal_"+size, over(ours, drainRatio), 1.2)
		switch size {
		case "8x8":
			p.Report.AtMost("commands_per_acquisition_8x8", over(ours, commands), 0.5)
		case "64x1":
			p.Report.AtMost("commands_per_acquisition_64x1", over(ours, commands), 3)
			p.Report.AtMost("handoff_vs_round_trip_64x1", over(ours, handOffRatio), 3)
			p.Report.AtLeast("jain_64x1", over(ours, jain), 0.99)
		}
	}
	return nil
}

// match is one run of the contention benchmark for one lock implementation.
type match struct {
	addr, lock, name string
	waiters          int
}

type outcome struct {
	handOff  []time.Duration // times from a release call to the next acquisition, sorted
	rtt      time.Duration   // round-trip time of a PING
	length   time.Duration
	tenures  int
	commands int64
	scripts  int64
	slots    int
	counts   []float64 // acquisitions per waiter
	longest  time.Duration
	drain    time.Duration // time for all queued waiters to hold the lock once
	ideal    time.Duration // sum of the hold times, without any overhead
}

func (m match) play(ctx context.Context, processes int, length time.Duration) (o outcome, err error) {
	c, err := muster(ctx, processes)
	if err != nil {
		return o, err
	}
	defer func() { err = errors.Join(err, c.dismiss()) }()
	if o.rtt, err = m.roundTrip(c); err != nil {
		return o, err
	}
	if err := m.loop(c, length, &o); err != nil {
		return o, err
	}
	return o, m.drain(ctx, c, &o)
}

func (m match) order(op string) order {
	return order{Op: op, Lock: m.lock, Addr: m.addr, Name: m.name + ":" + op, Waiters: m.waiters}
}

// roundTrip measures the latency of a PING to Redis. It uses only one worker, so that the others
// add no load.
func (m match) roundTrip(c *crew) (time.Duration, error) {
	r, err := (&crew{c.members[:1]}).obey(m.order("ping"))
	if err != nil {
		return 0, err
	}
	return r[0].RTT, nil
}

// loop makes all waiters acquire the lock repeatedly. The first, shorter pass is a warm-up that
// opens the connections and subscriptions. Only the second is recorded in o.
func (m match) loop(c *crew, length time.Duration, o *outcome) error {
	rtt := o.rtt
	for _, length := range []time.Duration{length / 4, length} {
		order := m.order("loop")
		order.For = length
		r, err := c.obey(order)
		if err != nil {
			return err
		}
		*o = outcome{rtt: rtt, length: length}
		if err := o.judge(r); err != nil {
			return err
		}
	}
	return nil
}

// settle is how long drain gives the waiters to queue up before it releases the lock.
const settle = 300 * time.Millisecond

// drain queues all waiters behind one holder, and measures how long it takes until each has held
// the lock once.
func (m match) drain(ctx context.Context, c *crew, o *outcome) error {
	first, err := contend(m.lock, m.addr, &wire{})
	if err != nil {
		return err
	}
	defer first.close()
	order := m.order("drain")
	_, release, err := first.acquire(ctx, order.Name)
	if err != nil {
		return err
	}
	if err := c.tell(order); err != nil {
		return err
	}
	if _, err := c.hear(); err != nil {
		return err
	}
	time.Sleep(settle)
	began := time.Now()
	if err := release(ctx); err != nil {
		return err
	}
	r, err := c.hear()
	if err != nil {
		return err
	}
	if err := new(outcome).judge(r); err != nil {
		return err
	}
	var last int64
	for _, w := range r {
		for _, t := range w.Tenures {
			o.ideal += time.Duration(t.To - t.From)
			last = max(last, t.To)
		}
	}
	o.drain = time.Duration(last - began.UnixNano())
	return nil
}

var errTwoInside = errors.New("two were inside at once, or a fence did not rise")

// judge adds the workers' reports to o. It fails if two holders overlapped or a fence did not rise.
func (o *outcome) judge(reports []report) error {
	type stay struct {
		tenure
		who int
	}
	var all []stay
	for i, r := range reports {
		waiters := 0
		for _, t := range r.Tenures {
			all = append(all, stay{t, i<<16 + t.Waiter})
			waiters = max(waiters, t.Waiter+1)
			o.longest = max(o.longest, time.Duration(t.From-t.Asked))
		}
		counts := make([]float64, waiters)
		for _, t := range r.Tenures {
			counts[t.Waiter]++
		}
		o.counts = append(o.counts, counts...)
		o.commands += r.Commands
	}
	o.tenures = len(all)
	slices.SortFunc(all, func(a, b stay) int { return cmp.Compare(a.From, b.From) })
	for i := 1; i < len(all); i++ {
		last, next := all[i-1], all[i]
		if last.To > next.From || (next.Fence > 0 && next.Fence <= last.Fence) {
			return errTwoInside
		}
		if last.who != next.who && next.Asked < last.To {
			o.handOff = append(o.handOff, time.Duration(next.From-last.To))
		}
	}
	slices.Sort(o.handOff)
	return nil
}

func (o outcome) percentile(p float64) time.Duration {
	if len(o.handOff) == 0 {
		return 0
	}
	return o.handOff[int(p*float64(len(o.handOff)-1))]
}

func handOffRatio(o outcome) float64 { return float64(o.percentile(0.5)) / float64(o.rtt) }
func commands(o outcome) float64     { return float64(o.commands) / float64(o.tenures) }
func drainRatio(o outcome) float64   { return float64(o.drain) / float64(o.ideal) }

// jain returns Jain's fairness index: 1 if all n waiters got the lock equally often, and 1/n if one
// waiter always got it.
func jain(o outcome) float64 {
	var sum, squares float64
	for _, n := range o.counts {
		sum, squares = sum+n, squares+n*n
	}
	return sum * sum / (float64(len(o.counts)) * squares)
}

func over(list []outcome, figure func(outcome) float64) rounds.Spread {
	var v []float64
	for _, o := range list {
		v = append(v, figure(o))
	}
	return rounds.SpreadOf(v)
}

func writeContest(p *rounds.Program, size string, found map[string][]outcome) error {
	us := func(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }
	p.Printf("\none name, %s processes x waiters, %v of work: medians of %d rounds\n\n", size, hold, len(found["fenced"]))
	t := tabwriter.NewWriter(p, 0, 0, 2, ' ', tabwriter.AlignRight)
	_, _ = fmt.Fprint(t, "hand-off p50 µs\tp99 µs\tround trip µs\tper second\tcommands\tJain\tlongest wait ms\tdrain ms\t÷ ideal\t \n")
	for _, c := range contenders {
		list := found[c.name]
		if len(list) == 0 {
			continue
		}
		mid := func(f func(outcome) float64) float64 { return over(list, f).Mid }
		_, _ = fmt.Fprintf(t, "%.0f\t%.0f\t%.0f\t%.0f\t%.2f\t%.3f\t%.0f\t%.0f\t%.2f\t %s\n",
			mid(func(o outcome) float64 { return us(o.percentile(0.5)) }), mid(func(o outcome) float64 { return us(o.percentile(0.99)) }),
			mid(func(o outcome) float64 { return us(o.rtt) }), mid(func(o outcome) float64 { return float64(o.tenures) / o.length.Seconds() }),
			mid(commands), mid(jain), mid(func(o outcome) float64 { return us(o.longest) / 1e3 }),
			mid(func(o outcome) float64 { return us(o.drain) / 1e3 }), mid(drainRatio), c.name)
	}
	return t.Flush()
}

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

const (
	slotCount = 8
	slotJob   = 20 * time.Millisecond
	// slotWarmUp is the unmeasured time at the start of a round, in which connections are opened.
	slotWarmUp = time.Second
)

// The last size shows the limit of the queue, and has no goal.
var slotSizes = []struct{ processes, callers, slots int }{{4, 16, slotCount}, {8, 8, slotCount}, {64, 1, slotCount}, {64, 1, 32}}

// slots benchmarks a semaphore built on Locker.DoAny: 64 callers each wait for any one of several locks.
func slots(ctx context.Context, p *rounds.Program, addr string) error {
	p.Printf("\nslots, %v of work: medians of the rounds; commands and scripts are for each job\n\n", slotJob)
	t := tabwriter.NewWriter(p, 0, 0, 2, ' ', tabwriter.AlignRight)
	_, _ = fmt.Fprint(t, "busy %\tcommands\tscripts\tJain\tfewest jobs\tmost jobs\tlongest wait ms\tslots\t processes x callers\n")
	for _, s := range slotSizes {
		size := fmt.Sprintf("%dx%d", s.processes, s.callers)
		var found []outcome
		for round := range rounds.Pick(p, 3, 1) {
			o, err := shareSlots(ctx, s.processes, order{
				Op: "slots", Addr: addr, Name: fmt.Sprintf("slots:%s:%d:%d:", size, s.slots, round), Waiters: s.callers, Slots: s.slots,
				For: rounds.Pick(p, 8*time.Second, 3*time.Second),
			})
			if err != nil {
				return fmt.Errorf("slots, %s: %w", size, err)
			}
			found = append(found, o)
		}
		mid := func(f func(outcome) float64) float64 { return over(found, f).Mid }
		_, _ = fmt.Fprintf(t, "%.1f\t%.2f\t%.2f\t%.3f\t%.0f\t%.0f\t%.0f\t%d\t %s\n", 100*mid(busy), mid(commands), mid(scripts), mid(jain),
			mid(func(o outcome) float64 { return slices.Min(o.counts) }), mid(func(o outcome) float64 { return slices.Max(o.counts) }),
			mid(func(o outcome) float64 { return o.longest.Seconds() * 1e3 }), s.slots, size)
		if s.slots != slotCount {
			continue
		}
		p.Report.AtLeast("slots_busy_"+size, over(found, busy), 0.9)
		p.Report.AtLeast("slots_jain_"+size, over(found, jain), 0.9)
	}
	return t.Flush()
}

// busy returns the slots' utilization, from 0 to 1.
func busy(o outcome) float64 { return float64(o.ideal) / (float64(o.slots) * float64(o.length)) }

func scripts(o outcome) float64 { return float64(o.scripts) / float64(o.tenures) }

func shareSlots(ctx context.Context, processes int, job order) (o outcome, err error) {
	c, err := muster(ctx, processes)
	if err != nil {
		return o, err
	}
	defer func() { err = errors.Join(err, c.dismiss()) }()
	rdb := redis.NewClient(&redis.Options{Addr: job.Addr})
	defer func() { err = errors.Join(err, rdb.Close()) }()
	if err := rdb.ConfigResetStat(ctx).Err(); err != nil {
		return o, err
	}
	job.From = time.Now().Add(slotWarmUp)
	reports, err := c.obey(job)
	if err != nil {
		return o, err
	}
	o, err = judgeSlots(reports, job)
	if err != nil {
		return o, err
	}
	o.scripts, err = scriptsRun(ctx, rdb)
	return o, err
}

// judgeSlots checks that no slot of the semaphore had two holders at once. It also adds up the jobs
// and their working time within the measured period.
func judgeSlots(reports []report, job order) (outcome, error) {
	o := outcome{length: job.For, slots: job.Slots, counts: make([]float64, len(reports)*job.Waiters)}
	from, to := job.From.UnixNano(), job.From.Add(job.For).UnixNano()
	bySlot := map[string][]tenure{}
	for i, r := range reports {
		o.commands, o.tenures = o.commands+r.Commands, o.tenures+len(r.Tenures)
		for _, t := range r.Tenures {
			bySlot[t.Slot] = append(bySlot[t.Slot], t)
			if t.Asked >= from {
				o.longest = max(o.longest, time.Duration(t.From-t.Asked))
			}
			if worked := min(t.To, to) - max(t.From, from); worked > 0 {
				o.ideal += time.Duration(worked)
				o.counts[i*job.Waiters+t.Waiter]++
			}
		}
	}
	for _, tenures := range bySlot {
		if err := new(outcome).judge([]report{{Tenures: tenures}}); err != nil {
			return o, err
		}
	}
	return o, nil
}

// workInSlots is the worker process's side of the semaphore benchmark.
func workInSlots(ctx context.Context, o order) (r report, err error) {
	w := &wire{}
	rdb := counted(o.Addr, w)
	defer func() { err = errors.Join(err, rdb.Close()) }()
	locker, err := fencedlock.New(rdb, &fencedlock.Options{TTL: ttl})
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, locker.Close()) }()
	names := make([]string, o.Slots)
	for i := range names {
		names[i] = fmt.Sprint(o.Name, i)
	}
	end := o.From.Add(o.For)
	ctx, cancel := context.WithDeadline(ctx, end.Add(stuckAfter))
	defer cancel()
	lists, errs := make([][]tenure, o.Waiters), make([]error, o.Waiters)
	var wg sync.WaitGroup
	for i := range lists {
		wg.Go(func() {
			for errs[i] == nil && time.Now().Before(end) {
				t := tenure{Waiter: i, Asked: time.Now().UnixNano()}
				errs[i] = locker.DoAny(ctx, names, nil, func(_ context.Context, f fencedstore.Fence) error {
					t.Slot, t.Fence, t.From = f.Resource, f.ID, time.Now().UnixNano()
					time.Sleep(slotJob)
					t.To = time.Now().UnixNano()
					return nil
				})
				lists[i] = append(lists[i], t)
			}
		})
	}
	wg.Wait()
	return report{Tenures: slices.Concat(lists...), Commands: w.sent.Load()}, errors.Join(errs...)
}

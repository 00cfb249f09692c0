package faults

import (
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// Fault is one kind of harm to one thing.
type Fault struct {
	// Name is what reports call it, such as "pause redis 2". Faults whose names
	// differ in digits alone are of one kind.
	Name string
	// Lane is the thing. Faults of one lane never overlap; those of different
	// lanes do.
	Lane string
	// Longest is how long it lasts at most. With zero it is over at once.
	Longest time.Duration
	// Begin does the harm, End undoes it. Without an End there is nothing to undo.
	Begin, End func()
}

// Step is one fault in a plan.
type Step struct {
	Fault *Fault
	// At and End count from the beginning of the run.
	At, End time.Duration
}

// kind is a name without its digits.
func kind(name string) string {
	return strings.TrimSpace(strings.Map(func(c rune) rune {
		if '0' <= c && c <= '9' {
			return -1
		}
		return c
	}, name))
}

// atOnce is how many faults are at work at an average instant, at most: more, and
// nobody gets anything done that a fault could spoil.
const atOnce = 2.5

// mostBusy is the part of the time that the faults of one lane and their pauses take
// at most, which is more than usual, for the sake of having every kind once.
const mostBusy = 0.8

// leastGap is the shortest pause before a fault of a lane.
const leastGap = 50 * time.Millisecond

// Plan spreads faults over a time, in the order in which they begin. The same
// arguments make the same plan. The kinds come equally often, each at least once if
// there is time for that; which ones come where and when is up to the seed. All end
// within length.
func Plan(seed uint64, length time.Duration, faults []Fault) []Step {
	if len(faults) == 0 {
		return nil
	}
	lanes, usual := newLanes(seed, faults)
	// a lane is idle for at least two thirds of the time, unless kinds are missing
	busy := min(atOnce/float64(len(lanes)), 1./3) * float64(length)
	deal(lanes, int(busy/float64(usual)), time.Duration(mostBusy*float64(length)))
	var steps []Step
	for _, l := range lanes {
		steps = append(steps, l.spread(length)...)
	}
	slices.SortStableFunc(steps, func(a, b Step) int { return int(a.At - b.At) })
	return steps
}

// lane is the plan for one thing.
type lane struct {
	rand   *rand.Rand
	faults []*Fault // those there are
	dealt  []*Fault // those that will be
	least  time.Duration
}

// newLanes also returns how long a fault lasts on average.
func newLanes(seed uint64, faults []Fault) (lanes []*lane, usual time.Duration) {
	byName := make(map[string]*lane)
	for i := range faults {
		f := &faults[i]
		l := byName[f.Lane]
		if l == nil {
			hash := fnv.New64a()
			_, _ = hash.Write([]byte(f.Lane))
			l = &lane{rand: rand.New(rand.NewPCG(seed, hash.Sum64()))}
			byName[f.Lane] = l
			lanes = append(lanes, l)
		}
		l.faults = append(l.faults, f)
		usual += f.Longest/4 + f.Longest*3/8
	}
	return lanes, max(usual/time.Duration(len(faults)), leastGap)
}

// deal gives every lane as many faults as usual, in turn, and then what is left of the
// kinds that no lane has. No lane gets more than there is room for.
func deal(lanes []*lane, usual int, room time.Duration) {
	used := make(map[string]int) // by kind
	for round, more := 0, true; more; round++ {
		more = false
		for _, l := range lanes {
			f := l.next(used, room)
			if f == nil || (round >= usual && used[kind(f.Name)] > 0) {
				continue
			}
			l.dealt, l.least = append(l.dealt, f), l.least+f.least()
			used[kind(f.Name)]++
			more = true
		}
	}
}

// next is one of the faults that fit, of the kind that was used least.
func (l *lane) next(used map[string]int, room time.Duration) (next *Fault) {
	for _, i := range l.rand.Perm(len(l.faults)) {
		f := l.faults[i]
		if l.least+f.least() <= room && (next == nil || used[kind(f.Name)] < used[kind(next.Name)]) {
			next = f
		}
	}
	return next
}

// least is the room that a fault needs in its lane.
func (f *Fault) least() time.Duration { return f.Longest/2 + leastGap }

// spread says when the faults that were dealt begin and end.
func (l *lane) spread(length time.Duration) []Step {
	gaps := leastGap * time.Duration(len(l.dealt))
	lasts := make([]time.Duration, len(l.dealt))
	var busy time.Duration
	for i, f := range l.dealt {
		if f.Longest > 0 {
			lasts[i] = f.Longest/4 + time.Duration(l.rand.Int64N(int64(f.Longest-f.Longest/4)))
		}
		busy += lasts[i]
	}
	if most := time.Duration(mostBusy*float64(length)) - gaps; busy > most {
		for i := range lasts {
			lasts[i] = time.Duration(float64(lasts[i]) * float64(most) / float64(busy))
		}
		busy = most
	}
	// the rest of the time is cut at random
	cuts := make([]time.Duration, len(l.dealt))
	for i := range cuts {
		cuts[i] = time.Duration(l.rand.Int64N(int64(length - busy - gaps)))
	}
	slices.Sort(cuts)
	steps := make([]Step, len(l.dealt))
	var before time.Duration
	for i, f := range l.dealt {
		at := cuts[i] + before + leastGap
		steps[i] = Step{Fault: f, At: at, End: at + lasts[i]}
		before += leastGap + lasts[i]
	}
	return steps
}

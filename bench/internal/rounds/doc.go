// Package rounds benchmarks several variants of one operation against each other on a noisy
// machine.
//
// All variants run in one process, in rounds. Each round gives every variant one time slice, in
// random order.
//
//	round 1   | bare | peer | ours |
//	round 2   | ours | bare | peer |      a ratio per round, ours ÷ bare,
//	round 3   | peer | ours | bare |      and the median of them
//	…
//
// Noise that lasts longer than a round slows all variants alike, so ratios are more reliable than
// absolute figures. Shorter noise spoils only one round, which the median ignores.
//
// Figures from different runs, machines or levels of load are still not comparable.
package rounds

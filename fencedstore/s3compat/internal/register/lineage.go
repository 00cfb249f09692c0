package register

import (
	"cmp"
	"math"
	"slices"
)

// A register loses keys if it is rolled back, or deleted and recreated. GC would mistake the values
// of those keys for abandoned uploads, and delete them.
//
// This file detects the loss from object names, which contain the writer's fence ID and a register
// version. For example, an object is named after fence 7, but the register says that fence 7 never
// claimed.

const (
	// maxTakeovers is the maximum number of past claims that a register remembers.
	maxTakeovers = 16
	// recentTakeovers is how many of the newest claims a register always remembers.
	recentTakeovers = 8
)

// Takeover records a claim that raised the mark from fence From to fence To. Seq is the register
// version that the claim wrote.
type Takeover struct {
	From int64 `json:"from,string"`
	To   int64 `json:"to,string"`
	Seq  int64 `json:"seq,string"`
}

// recordTakeover records that a claim has raised the mark to r.Fence. from is the previous mark, or
// 0 if the claim creates the register.
func (r *Register) recordTakeover(from int64) {
	if from == 0 {
		r.Origin = r.Fence
		return
	}
	list := append(slices.Clone(r.Takeovers), Takeover{From: from, To: r.Fence, Seq: r.Seq})
	if len(list) > maxTakeovers {
		// Forget the older claim that raised the mark the least. Big jumps are worth keeping as
		// evidence of a rollback: if a restore resets the mark from 90 to 5, the next claim jumps
		// from 5 to 91.
		older := list[:len(list)-recentTakeovers]
		i := slices.Index(older, slices.MinFunc(older, func(a, b Takeover) int { return cmp.Compare(a.To-a.From, b.To-b.From) }))
		list = slices.Delete(list, i, i+1)
	}
	r.Takeovers = list
}

// contradicts reports whether r's history says that the given fence cannot have written at register
// version seq. The fence must be older than r.Fence.
func (r *Register) contradicts(fence, seq int64) bool {
	return fence < r.Origin || seq > r.Seq || slices.ContainsFunc(r.Takeovers, func(t Takeover) bool {
		// Suppose that fence 9 took over from fence 5 at version 20. Fences 6 to 8 never wrote, and
		// fence 5 wrote nothing after version 20.
		return fence < t.To && (fence > t.From || seq > t.Seq)
	})
}

// Forgotten looks for proof that the register was rolled back or recreated. It returns, oldest
// first, the unreferenced objects that cannot have been written according to the register's
// history. names must list all objects of the resource.
func (s *Sweep) Forgotten(names []string) (forgotten []string) {
	// Each name contains a fence ID and a register version, and normally both grow together. If
	// fence 5 wrote at version 90 but fence 6 at version 40, the register was rolled back. To find
	// such pairs, visit the newest fence first.
	var fence int64
	var leastSeen int64 = math.MaxInt64    // lowest dataSeq of all objects visited so far
	var leastOfNewer int64 = math.MaxInt64 // lowest dataSeq of the objects with DataFence > fence
	for _, name := range slices.Backward(slices.Sorted(slices.Values(names))) {
		seq := dataSeq(name)
		if DataFence(name) == 0 {
			continue
		}
		if DataFence(name) != fence {
			fence = DataFence(name)
			leastOfNewer = leastSeen
		}
		if seq > 0 {
			leastSeen = min(leastSeen, seq)
		}
		if fence < s.reg.Fence && s.isOrphan(name) && (seq > leastOfNewer || s.reg.contradicts(fence, seq)) {
			forgotten = append(forgotten, name)
		}
	}
	slices.Reverse(forgotten)
	return forgotten
}

// PredatesOrigin reports whether fenceID is older than the register's recorded history. The
// register may lack keys written under such a fence, so GC cannot tell their values from garbage.
func (v View) PredatesOrigin(fenceID int64) bool { return fenceID < v.reg.Origin }

// RaiseOriginAbove records that the register has lost keys written under fences up to fenceID. To
// protect the values of those keys, GC refuses to run until a repair.
func (d *Draft) RaiseOriginAbove(fenceID int64) {
	d.reg.Origin = max(d.reg.Origin, min(fenceID, math.MaxInt64-1)+1)
}

// RaiseDoubt tells GC to keep the seemingly abandoned uploads of all fences up to fenceID. Call it
// when keys may have been lost, as in a restore from a backup, so that a repair can still recover
// their values.
func (d *Draft) RaiseDoubt(fenceID int64) { d.reg.Doubt = max(d.reg.Doubt, fenceID) }

package register

import (
	"cmp"
	"math"
	"slices"
)

// This file detects that a register was deleted or rolled back to an older copy. Such a register
// lacks later values, which GC would mistake for uncommitted uploads and delete. But each object's
// name contains its writer's fence ID and a register version. A pair that is impossible in the
// register's history reveals the rollback.

const (
	// maxTakeovers is how many takeovers a register lists.
	maxTakeovers = 16
	// recentTakeovers is how many of the newest records always stay in Register.Takeovers. The rest
	// of the list keeps the takeovers that skipped the most fence IDs: the first claim on a
	// rolled-back register skips every fence that the register has lost.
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
		older := list[:len(list)-recentTakeovers]
		i := slices.Index(older, slices.MinFunc(older, func(a, b Takeover) int { return cmp.Compare(a.To-a.From, b.To-b.From) }))
		list = slices.Delete(list, i, i+1)
	}
	r.Takeovers = list
}

// contradicts reports whether r's history rules out that an older holder with this fence wrote an
// object at register version seq. For example, a takeover from fence 5 to 9 rules out fence 7.
func (r *Register) contradicts(fence, seq int64) bool {
	return fence < r.Origin || seq > r.Seq || slices.ContainsFunc(r.Takeovers, func(t Takeover) bool {
		return fence < t.To && (fence > t.From || seq > t.Seq)
	})
}

// Forgotten returns, oldest first, the unreferenced objects that prove that the register was
// deleted or rolled back: the fence and version in their names do not fit its history. names must
// list all objects of the resource.
func (s *Sweep) Forgotten(names []string) (forgotten []string) {
	// Visit the names from the newest fence to the oldest. Versions only grow, so an object with a
	// higher version than a newer fence's object proves a rollback.
	var fence int64
	var leastSeen int64 = math.MaxInt64    // lowest register version in the names visited
	var leastOfNewer int64 = math.MaxInt64 // lowest register version in the names of newer fences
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

// PredatesOrigin reports whether fenceID is older than the start of the register's known history.
// An orphaned object of such a fence proves that a register was lost, so GC fails until a repair.
func (v View) PredatesOrigin(fenceID int64) bool { return fenceID < v.reg.Origin }

// RaiseOriginAbove records that the register's history up to fenceID was lost, so that GC keeps
// failing on those fences' orphaned objects until a repair. Takeovers alone cannot preserve that
// evidence, because later claims displace its records.
func (d *Draft) RaiseOriginAbove(fenceID int64) {
	d.reg.Origin = max(d.reg.Origin, min(fenceID, math.MaxInt64-1)+1)
}

// RaiseDoubt records that orphaned objects of fences up to fenceID may be values that have lost
// their keys. GC keeps those objects, and still collects other garbage.
func (d *Draft) RaiseDoubt(fenceID int64) { d.reg.Doubt = max(d.reg.Doubt, fenceID) }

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
	// recentTakeovers is how many of the newest records always stay in Register.Takeovers. Of the
	// older records, those with the largest jump in fence ID stay, as the likeliest evidence of a
	// rollback. For example, if a register at fence 90 is rolled back to fence 5, the next claim
	// jumps from 5 to 91.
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

// contradicts reports whether an object written under an older fence, at register version seq, is
// impossible according to r's history. For example, suppose that fence 9 took over from fence 5 at
// version 20. Then fence 7 never wrote, and fence 5 never wrote at version 21.
func (r *Register) contradicts(fence, seq int64) bool {
	return fence < r.Origin || seq > r.Seq || slices.ContainsFunc(r.Takeovers, func(t Takeover) bool {
		return fence < t.To && (fence > t.From || seq > t.Seq)
	})
}

// Forgotten looks for proof that the register was deleted or rolled back. Each object's name
// contains a fence ID and a register version. Forgotten returns, oldest first, the unreferenced
// objects for which this pair is impossible in the register's history. The caller must pass the
// names of all objects of the resource.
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

// PredatesOrigin reports whether fenceID is older than the start of the register's known history.
// An unknown object from such a fence must belong to an earlier, lost register, so GC refuses to
// run until a repair.
func (v View) PredatesOrigin(fenceID int64) bool { return fenceID < v.reg.Origin }

// RaiseOriginAbove records that the register has lost its history up to fenceID. GC calls it on
// detecting a rollback, so that later GCs also refuse to run, instead of deleting values that a
// repair could recover. They might not detect the rollback themselves, because new claims push the
// evidence out of the Register.Takeovers list.
func (d *Draft) RaiseOriginAbove(fenceID int64) {
	d.reg.Origin = max(d.reg.Origin, min(fenceID, math.MaxInt64-1)+1)
}

// RaiseDoubt makes GC keep the objects that the register does not mention, if their writer's fence
// ID is at most fenceID. They may be committed values that a repair can recover. GC still collects
// other garbage.
func (d *Draft) RaiseDoubt(fenceID int64) { d.reg.Doubt = max(d.reg.Doubt, fenceID) }

package register

import (
	"cmp"
	"math"
	"slices"
)

// This file detects that a register was rolled back, or deleted and recreated. Either way it has
// lost keys, and GC would mistake their values for abandoned uploads and delete them. Each object's
// name contains its writer's fence ID and a register version, so the loss shows as names that do
// not fit the register's history.

const (
	// maxTakeovers is the maximum number of past claims that a register remembers.
	maxTakeovers = 16
	// recentTakeovers is how many of the newest claims a register always remembers.
	//
	// Of the older claims, it keeps those that raised the mark the most, because a big jump
	// suggests a rollback. For example, if a restore resets the mark from 90 to 5, the next claim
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

// contradicts reports whether r's history rules out that a fence older than r.Fence wrote an object
// at register version seq. For example, if fence 9 took over from fence 5 at version 20, then fence
// 7 never wrote, and fence 5 never wrote at version 21.
func (r *Register) contradicts(fence, seq int64) bool {
	return fence < r.Origin || seq > r.Seq || slices.ContainsFunc(r.Takeovers, func(t Takeover) bool {
		return fence < t.To && (fence > t.From || seq > t.Seq)
	})
}

// Forgotten returns, oldest first, the unreferenced objects that prove that the register was rolled
// back or recreated. An example is an object written under fence 7 when the register's mark went
// straight from 5 to 9. The caller must pass the names of all objects of the resource.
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

// RaiseOriginAbove records that the register has lost writes made under fences up to fenceID. Until
// a repair, GC then refuses to run rather than delete the values of those writes.
//
// Without this record, a later GC could miss the loss: detection relies on the register's list of
// past claims, which new claims overwrite.
func (d *Draft) RaiseOriginAbove(fenceID int64) {
	d.reg.Origin = max(d.reg.Origin, min(fenceID, math.MaxInt64-1)+1)
}

// RaiseDoubt records that keys written under fences up to fenceID may have been lost, for example
// in a restore from a backup. So that a repair can recover their values, GC keeps those fences'
// objects unless they are explicitly listed as garbage.
func (d *Draft) RaiseDoubt(fenceID int64) { d.reg.Doubt = max(d.reg.Doubt, fenceID) }

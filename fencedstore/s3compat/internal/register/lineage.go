package register

import (
	"cmp"
	"math"
	"slices"
)

// A register that was deleted, or replaced by an older copy, knows nothing of later values. To a
// GC they would look like uploads that were never committed. But the name of an object tells its
// fence and version, and a register remembers which of those there can have been.

const (
	// maxTakeovers is how many takeovers a register lists.
	maxTakeovers = 16
	// recentTakeovers of them are the newest. The others are those that skipped most fence IDs,
	// as a takeover from an older copy does.
	recentTakeovers = 8
)

// Takeover says that fence To followed fence From, and wrote version Seq by its claim.
type Takeover struct {
	From int64 `json:"from,string"`
	To   int64 `json:"to,string"`
	Seq  int64 `json:"seq,string"`
}

// recordTakeover notes that r is the first version of its fence. from is 0 for a new register.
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

// contradicts reports whether an older holder cannot have named an object so under r.
func (r *Register) contradicts(fence, seq int64) bool {
	return fence < r.Origin || seq > r.Seq || slices.ContainsFunc(r.Takeovers, func(t Takeover) bool {
		return fence < t.To && (fence > t.From || seq > t.Seq)
	})
}

// Forgotten takes the names of all objects in a resource. It returns, oldest first, the orphans that
// were written under versions from which the register does not descend.
func (s *Sweep) Forgotten(names []string) (forgotten []string) {
	// The loop visits the names from the newest fence to the oldest.
	var fence int64                        // the fence of the current name
	var leastSeen int64 = math.MaxInt64    // the least version among the names so far
	var leastOfNewer int64 = math.MaxInt64 // the least version among the names of newer fences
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

// Suspects reports whether every later version calls the orphans of a fence forgotten, until a repair.
func (v View) Suspects(fenceID int64) bool { return fenceID < v.reg.Origin }

// Suspect makes Suspects true for a fence and older ones, whatever takeovers follow.
func (d *Draft) Suspect(fenceID int64) {
	d.reg.Origin = max(d.reg.Origin, min(fenceID, math.MaxInt64-1)+1)
}

// Doubt makes GC keep the orphans of a fence and older ones, without refusing to run.
func (d *Draft) Doubt(fenceID int64) { d.reg.Doubt = max(d.reg.Doubt, fenceID) }

package register

import (
	"context"
	"slices"
	"time"
)

// Verdict is what a GC does with an object.
type Verdict int

// GC deletes an object only on Remove. Wait differs from Keep in that GC reports the object as
// waiting.
const (
	Keep   Verdict = iota // the object is in use, or may soon be
	Wait                  // the object is left for a later GC, or for a repair
	Remove                // the object is garbage, and its grace period has passed
)

// Sweep decides which objects are garbage, based on one version of the register. It is not safe for
// concurrent use.
//
// Writers may keep committing while GC deletes those objects. That is safe because no commit,
// except a repair, starts using garbage again.
type Sweep struct {
	reg          *Register
	cutoff       time.Time
	used         map[string]bool
	expired      map[string]bool // for each object on the garbage list, whether its grace period has passed
	expiredLog   []LogRef        // fully expired pages at the old end of the garbage list
	lostLog      *LogRef         // the first unreadable page of the garbage list, or nil
	unusedCopies []string        // PresignGet's copies of deleted or replaced values, to be added to the garbage list
}

// NewSweep reads the whole key index and garbage list, to prepare a GC run. Objects that became
// garbage before cutoff are past their grace period.
func (v View) NewSweep(ctx context.Context, cutoff time.Time) (*Sweep, error) {
	used, err := v.references(ctx, true)
	if err != nil {
		return nil, err
	}
	s := &Sweep{reg: v.reg, cutoff: cutoff, used: used, expired: map[string]bool{}}
	s.addDropped(v.reg.Dropped)
	unfinished := v.reg.Seq + 1
	s.lostLog, err = v.walkLog(ctx, 0, func(ref LogRef, list []Dropped) {
		used[ref.Data] = true
		s.expiredLog = append(s.expiredLog, ref)
		if !s.addDropped(list) {
			unfinished = ref.Seq
		}
	})
	// Part of the garbage list is lost, so we cannot tell when its objects became garbage. Assume
	// the latest commit, so that readers still get their full grace period.
	if s.lostLog != nil {
		lapsed := *v.reg
		lapsed.raiseLapsed(lapsed.At)
		s.reg = &lapsed
	}
	s.expiredLog = slices.DeleteFunc(s.expiredLog, func(ref LogRef) bool { return ref.Seq >= unfinished })
	return s, err
}

// addDropped notes for each listed object whether its grace period has passed. It reports whether
// that is true of every record in the list.
func (s *Sweep) addDropped(list []Dropped) bool {
	all := true
	for _, d := range list {
		expired := d.Before(s.cutoff)
		others, seen := s.expired[d.Data]
		s.expired[d.Data] = expired && (others || !seen)
		if !expired {
			all = false
		}
	}
	return all
}

// isOrphan reports whether the named object is neither in use nor on the garbage list.
func (s *Sweep) isOrphan(name string) bool {
	_, dropped := s.expired[name]
	fence := DataFence(name)
	return fence != 0 && fence <= s.reg.Fence && !s.used[name] && !dropped
}

// Judge decides what GC does with the named object. modified is its Last-Modified, or nil if
// unknown.
func (s *Sweep) Judge(name string, modified *time.Time) Verdict {
	fence := DataFence(name)
	if fence == 0 || fence > s.reg.Fence || s.used[name] {
		return Keep
	}
	expired, dropped := s.expired[name]
	sum, isCopy := parseCopyName(name)
	switch {
	case isCopy && s.used[sum] && (modified == nil || s.cutoff.Sub(*modified) < MaxLinkLife):
		// PresignGet uploaded this object as a copy of a value that is still in use, and its
		// presigned URL may still be valid.
		return Keep
	case dropped:
	case fence <= s.reg.Doubt:
		return Wait // this may be a value whose key was lost, so leave it for a repair
	case fence < s.reg.Fence && isCopy:
		// PresignGet uploaded this copy of a value, and nothing records when it became unused. To
		// be safe, count the grace period from the latest commit.
		if expired = (Dropped{At: s.reg.At}).Before(s.cutoff); !expired {
			s.unusedCopies = append(s.unusedCopies, name)
		}
	case fence < s.reg.Fence: // an earlier holder's abandoned upload, or garbage whose record was lost
		lapsedLongAgo := s.reg.Lapsed == "" || Dropped{At: s.reg.Lapsed}.Before(s.cutoff)
		expired = modified != nil && modified.Before(s.cutoff) && lapsedLongAgo
	case modified == nil || !s.reg.mayHaveLapsed(*modified):
		return Keep // the current holder uploaded this object, and may be about to commit it
	}
	if expired {
		return Remove
	}
	return Wait
}

// NeedsCommit reports whether GC must call [Draft.Forget] to update the garbage list.
func (s *Sweep) NeedsCommit() bool {
	return len(s.expiredLog) > 0 || s.lostLog != nil || len(s.unusedCopies) > 0 ||
		slices.ContainsFunc(s.reg.Dropped, func(d Dropped) bool { return d.Before(s.cutoff) })
}

// Forget removes expired records from the garbage list. The caller must already have deleted every
// object for which s.Judge returned Remove.
func (d *Draft) Forget(s *Sweep) {
	// PresignGet uploads copies of small values. Add the obsolete copies to the garbage list, so
	// that a later GC deletes them.
	d.released = append(d.released, s.unusedCopies...)
	done := map[Dropped]bool{}
	for _, dropped := range s.reg.Dropped {
		done[dropped] = dropped.Before(s.cutoff)
	}
	r := d.reg
	r.Dropped = slices.DeleteFunc(r.Dropped, func(dropped Dropped) bool { return done[dropped] })
	if r.Log == nil {
		return
	}
	collected := r.Collected
	if s.lostLog != nil && s.lostLog.Seq > r.Collected {
		r.raiseLapsed(s.reg.Lapsed)
		collected = s.lostLog.Seq
	}
	for _, ref := range s.expiredLog {
		if ref.Seq > r.Collected {
			d.released = append(d.released, ref.Data)
			collected = max(collected, ref.Seq)
		}
	}
	r.Collected = collected
	if r.Log.Seq <= r.Collected {
		r.Log = nil
	}
}

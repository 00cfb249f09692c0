package register

import (
	"context"
	"slices"
	"time"
)

// Verdict is what a GC does with an object.
type Verdict int

// The verdicts.
const (
	Keep   Verdict = iota // it is in use, or may be about to be
	Wait                  // it is left for a later GC, or for a repair
	Remove                // it is garbage whose grace period has passed
)

// Sweep decides what is garbage as of one version. What it calls garbage stays so in all later
// versions, unless a repair gives it a key. It is not safe for concurrent use.
type Sweep struct {
	reg          *Register
	cutoff       time.Time
	used         map[string]bool
	expired      map[string]bool // by dropped name: whether each of its drops was before limit
	expiredLog   []LogRef        // the oldest pages, as far as all that they list has expired
	lostLog      *LogRef         // the page at which the log breaks off
	unusedCopies []string        // of values that are gone, and not listed as dropped yet
}

// NewSweep reads all pages. Garbage from before limit has had its grace period.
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
	if s.lostLog != nil { // what it listed has fallen off, at the latest with this version
		lapsed := *v.reg
		lapsed.raiseLapsed(lapsed.At)
		s.reg = &lapsed
	}
	s.expiredLog = slices.DeleteFunc(s.expiredLog, func(ref LogRef) bool { return ref.Seq >= unfinished })
	return s, err
}

// addDropped records dropped data, and reports whether all of it has expired.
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

// isOrphan reports whether name is neither in use nor listed as dropped.
func (s *Sweep) isOrphan(name string) bool {
	_, dropped := s.expired[name]
	fence := DataFence(name)
	return fence != 0 && fence <= s.reg.Fence && !s.used[name] && !dropped
}

// Judge decides about the object name. modified is nil if the store does not tell.
func (s *Sweep) Judge(name string, modified *time.Time) Verdict {
	fence := DataFence(name)
	if fence == 0 || fence > s.reg.Fence || s.used[name] {
		return Keep
	}
	expired, dropped := s.expired[name]
	sum, isCopy := parseCopyName(name)
	switch {
	case isCopy && s.used[sum] && (modified == nil || s.cutoff.Sub(*modified) < MaxLinkLife):
		return Keep // its value has moved to another entry, and a link may still work
	case dropped:
	case fence <= s.reg.Doubt:
		return Wait
	case fence < s.reg.Fence && isCopy: // its value was dropped at the latest with this version
		if expired = (Dropped{At: s.reg.At}).Before(s.cutoff); !expired {
			s.unusedCopies = append(s.unusedCopies, name)
		}
	case fence < s.reg.Fence: // never committed, or fallen off the list
		lapsedLongAgo := s.reg.Lapsed == "" || Dropped{At: s.reg.Lapsed}.Before(s.cutoff)
		expired = modified != nil && modified.Before(s.cutoff) && lapsedLongAgo
	case modified == nil || !s.reg.mayHaveLapsed(*modified):
		return Keep // a writer of this tenure may be about to commit it
	}
	if expired {
		return Remove
	}
	return Wait
}

// NeedsCommit reports whether [Draft.Forget] has something to do.
func (s *Sweep) NeedsCommit() bool {
	return len(s.expiredLog) > 0 || s.lostLog != nil || len(s.unusedCopies) > 0 ||
		slices.ContainsFunc(s.reg.Dropped, func(d Dropped) bool { return d.Before(s.cutoff) })
}

// Forget removes expired records from the Dropped list and from the log, and starts the grace period
// of unused copies. The caller must have deleted every object for which s gave the verdict Remove.
func (d *Draft) Forget(s *Sweep) {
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

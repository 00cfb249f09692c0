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
	Wait                  // it is garbage that a later GC removes
	Remove                // it is garbage whose grace period has passed
)

// Sweep decides what is garbage as of one version. What it calls garbage stays so in all later
// versions. It is not safe for concurrent use.
type Sweep struct {
	reg     *Register
	limit   time.Time
	used    map[string]bool
	expired map[string]bool // by dropped name: whether each of its drops was before limit
	log     []LogRef        // the oldest pages, as far as all that they list has expired
}

// NewSweep reads all pages. Garbage from before limit has had its grace period.
func (v View) NewSweep(ctx context.Context, limit time.Time) (*Sweep, error) {
	used, err := v.References(ctx)
	if err != nil {
		return nil, err
	}
	s := &Sweep{reg: v.reg, limit: limit, used: used, expired: map[string]bool{}}
	s.note(v.reg.Dropped)
	unfinished := v.reg.Seq + 1
	err = v.walkLog(ctx, 0, func(ref LogRef, list []Dropped) {
		used[ref.Data] = true
		s.log = append(s.log, ref)
		if !s.note(list) {
			unfinished = ref.Seq
		}
	})
	s.log = slices.DeleteFunc(s.log, func(ref LogRef) bool { return ref.Seq >= unfinished })
	return s, err
}

// note records dropped data, and reports whether all of it has expired.
func (s *Sweep) note(list []Dropped) bool {
	all := true
	for _, d := range list {
		expired := d.Before(s.limit)
		others, seen := s.expired[d.Data]
		s.expired[d.Data] = expired && (others || !seen)
		all = all && expired
	}
	return all
}

// Judge decides about the object name. modified is nil if the store does not tell.
func (s *Sweep) Judge(name string, modified *time.Time) Verdict {
	fence := DataFence(name)
	if fence == 0 || fence > s.reg.Fence || s.used[name] {
		return Keep
	}
	expired, dropped := s.expired[name]
	switch {
	case dropped:
	case fence < s.reg.Fence: // never committed, or fallen off the list
		lapsedLongAgo := s.reg.Lapsed == "" || Dropped{At: s.reg.Lapsed}.Before(s.limit)
		expired = modified != nil && modified.Before(s.limit) && lapsedLongAgo
	case modified == nil || !s.reg.mayHaveLapsed(*modified):
		return Keep // a writer of this tenure may be about to commit it
	}
	if expired {
		return Remove
	}
	return Wait
}

// HasExpired reports whether [Draft.Forget] has something to forget.
func (s *Sweep) HasExpired() bool {
	return len(s.log) > 0 || slices.ContainsFunc(s.reg.Dropped, func(d Dropped) bool { return d.Before(s.limit) })
}

// Forget takes what has expired off the list and the log. Everything that s judged Remove must
// have been deleted.
func (d *Draft) Forget(s *Sweep) {
	done := map[Dropped]bool{}
	for _, dropped := range s.reg.Dropped {
		done[dropped] = dropped.Before(s.limit)
	}
	r := d.reg
	r.Dropped = slices.DeleteFunc(r.Dropped, func(dropped Dropped) bool { return done[dropped] })
	if len(s.log) == 0 || r.Log == nil {
		return
	}
	for _, ref := range s.log {
		if ref.Seq > r.Collected {
			d.released = append(d.released, ref.Data)
		}
	}
	if r.Collected = max(r.Collected, s.log[0].Seq); r.Log.Seq <= r.Collected {
		r.Log = nil
	}
}

package commit

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/group"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

func newTable() *sessions {
	return newSessions(func(string) *group.Queue[*pendingWrite, error] { return nil })
}

// registerWith returns a register with one inline value of that size.
func registerWith(t *testing.T, size int) *register.Register {
	t.Helper()
	d := register.NewDraft(nil, fencedstore.Fence{Resource: "r", ID: 5, Holder: "h"}, time.Now(), nil)
	d.Put("k", &register.Entry{Value: make([]byte, size)})
	c, err := d.Finish(t.Context(), register.VersionManifest)
	if err != nil {
		t.Fatal(err)
	}
	return c.Register
}

// turn has the turn of a resource, and gives it back with what is known of it.
func turn(t *testing.T, s *sessions, resource string) (end func()) {
	t.Helper()
	sess, err := s.begin(t.Context(), resource)
	if err != nil {
		t.Fatal(err)
	}
	return func() {
		s.keep(sess, State{Register: registerWith(t, 0)})
		s.end(sess)
	}
}

func TestSessionInUseIsNotForgotten(t *testing.T) {
	t.Parallel()
	s := newTable()
	end := turn(t, s, "used")
	for n := range 2 * MaxSessions {
		turn(t, s, fmt.Sprint(n))()
	}
	if got := len(s.byResource); got > MaxSessions {
		t.Errorf("%d sessions, want at most %d", got, MaxSessions)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := s.begin(ctx, "used"); err == nil {
		t.Error("a turn was given to two")
	}
	end()
	turn(t, s, "used")()
}

func TestSessionsThatAllAreInUseAreAllKept(t *testing.T) {
	t.Parallel()
	s := newTable()
	var ends []func()
	for n := range MaxSessions + 10 {
		ends = append(ends, turn(t, s, fmt.Sprint(n)))
	}
	if got := len(s.byResource); got != MaxSessions+10 {
		t.Errorf("%d sessions, want %d", got, MaxSessions+10)
	}
	for _, end := range ends {
		end()
	}
	turn(t, s, "one more")()
	if got := len(s.byResource); got > MaxSessions {
		t.Errorf("%d sessions afterwards, want at most %d", got, MaxSessions)
	}
}

// Large registers push each other out, and not the one that is in use.
func TestSessionsAreBoundedInBytes(t *testing.T) {
	t.Parallel()
	s := newTable()
	full := registerWith(t, register.MaxSize*9/10)
	large := func(resource string) (end func()) {
		t.Helper()
		sess, err := s.begin(t.Context(), resource)
		if err != nil {
			t.Fatal(err)
		}
		sess.state.Register = full
		return func() { s.end(sess) }
	}
	end := large("used")
	for n := range 1000 {
		large(fmt.Sprint(n % 100))()
	}
	if s.byResource["used"] == nil {
		t.Error("the one in use was forgotten")
	}
	end()
	var size int64
	for _, sess := range s.byResource {
		size += sess.state.Register.Size()
	}
	if size > maxRemembered || size < maxRemembered/2 || size != s.remembered {
		t.Errorf("%d bytes in %d sessions, counted as %d, want at most %d", size, len(s.byResource), s.remembered, maxRemembered)
	}
}

// What has no register leaves nothing behind, and pushes nothing out.
func TestSessionThatKnowsNothingIsNotKept(t *testing.T) {
	t.Parallel()
	s := newTable()
	sess, err := s.begin(t.Context(), "nothing")
	if err != nil {
		t.Fatal(err)
	}
	s.end(sess)
	s.saw("nothing", 0)
	if len(s.byResource) != 0 || len(s.seen) != 0 {
		t.Errorf("%d sessions and %d versions are remembered, want none", len(s.byResource), len(s.seen))
	}
}

func TestVersionsSeenAreBounded(t *testing.T) {
	t.Parallel()
	s := newTable()
	for n := range maxSeen + 10 {
		s.saw(fmt.Sprint(n), 7)
	}
	last := fmt.Sprint(maxSeen + 9)
	s.saw(last, 6)
	if got := s.newest(last); len(s.seen) != maxSeen || got != 7 {
		t.Errorf("%d versions, the last one %d, want %d and 7", len(s.seen), got, maxSeen)
	}
}

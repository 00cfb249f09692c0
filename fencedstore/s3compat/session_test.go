package s3compat

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
)

// remembering is a Store for tests that send nothing.
func remembering(t *testing.T) *Store {
	t.Helper()
	s, err := newStore(s3.New(s3.Options{}), "b", nil)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// turn has the turn of a resource, and gives it back with what is known of it.
func turn(t *testing.T, s *Store, resource string) (end func()) {
	t.Helper()
	sess, err := s.begin(t.Context(), resource)
	if err != nil {
		t.Fatal(err)
	}
	return func() {
		f := fencedstore.Fence{Resource: resource, ID: 5, Holder: "h"}
		s.keep(sess, state{reg: commitOf(t, s.newDraft(state{}, f), 3).Register})
		s.end(sess)
	}
}

func TestSessionInUseIsNotForgotten(t *testing.T) {
	t.Parallel()
	s := remembering(t)
	end := turn(t, s, "used")
	for n := range 2 * maxSessions {
		turn(t, s, fmt.Sprint(n))()
	}
	if got := len(s.sessions); got > maxSessions {
		t.Errorf("%d sessions, want at most %d", got, maxSessions)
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
	s := remembering(t)
	var ends []func()
	for n := range maxSessions + 10 {
		ends = append(ends, turn(t, s, fmt.Sprint(n)))
	}
	if got := len(s.sessions); got != maxSessions+10 {
		t.Errorf("%d sessions, want %d", got, maxSessions+10)
	}
	for _, end := range ends {
		end()
	}
	turn(t, s, "one more")()
	if got := len(s.sessions); got > maxSessions {
		t.Errorf("%d sessions afterwards, want at most %d", got, maxSessions)
	}
}

// Large registers push each other out, and not the one that is in use.
func TestSessionsAreBoundedInBytes(t *testing.T) {
	t.Parallel()
	s := remembering(t)
	d := s.newDraft(state{}, testFence)
	d.Put("k", inlineEntry(strings.Repeat("v", MaxRegister*9/10)))
	full := commitOf(t, d, 2).Register
	large := func(resource string) (end func()) {
		t.Helper()
		sess, err := s.begin(t.Context(), resource)
		if err != nil {
			t.Fatal(err)
		}
		sess.state.reg = full
		return func() { s.end(sess) }
	}
	end := large("used")
	for n := range 1000 {
		large(fmt.Sprint(n % 100))()
	}
	if s.sessions["used"] == nil {
		t.Error("the one in use was forgotten")
	}
	end()
	var size int64
	for _, sess := range s.sessions {
		size += sess.state.reg.Size()
	}
	if size > maxRemembered || size < maxRemembered/2 || size != s.remembered {
		t.Errorf("%d bytes in %d sessions, counted as %d, want at most %d", size, len(s.sessions), s.remembered, maxRemembered)
	}
}

// What has no register leaves nothing behind, and pushes nothing out.
func TestSessionThatKnowsNothingIsNotKept(t *testing.T) {
	t.Parallel()
	s := remembering(t)
	sess, err := s.begin(t.Context(), "nothing")
	if err != nil {
		t.Fatal(err)
	}
	s.end(sess)
	s.saw("nothing", 0)
	if len(s.sessions) != 0 || len(s.seen) != 0 {
		t.Errorf("%d sessions and %d versions are remembered, want none", len(s.sessions), len(s.seen))
	}
}

func TestVersionsSeenAreBounded(t *testing.T) {
	t.Parallel()
	s := remembering(t)
	for n := range maxSeen + 10 {
		s.saw(fmt.Sprint(n), 7)
	}
	last := fmt.Sprint(maxSeen + 9)
	s.saw(last, 6)
	if got := s.newest(last); len(s.seen) != maxSeen || got != 7 {
		t.Errorf("%d versions, the last one %d, want %d and 7", len(s.seen), got, maxSeen)
	}
}

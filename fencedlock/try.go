package fencedlock

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// A try that may have turned a rival away gives that rival rivalTime, plus rivalRoundTrips, to
// release its locks. Meanwhile it polls rivalPolls times.
const (
	rivalTime       = 50 * time.Millisecond
	rivalRoundTrips = 4
	rivalPolls      = 5
)

var errSplitVote = &backend.TransientError{
	Err: errors.New("the quorum's vote was split, so perhaps nobody has the lock: allow more time, or wait for the lock"),
}

// takeIfFree takes the locks of a try: a call that does not wait for other holders. Its ErrHeld says
// that somebody else does the work, so tries that meet must not all get that error.
//
// If all tries took their locks one by one in sorted order, the try that got furthest would win.
// Batches are faster, but break that order: a try can be refused one lock and get a later one, for
// which its rival is refused in turn. Such a try frees the later locks, and outlasts its rival.
func (a *acquisition) takeIfFree(ctx context.Context) (*member, error) {
	var pause time.Duration // zero unless the call has had a lock out of order
	for polls := 0; ; polls++ {
		a.beginStep()
		blocker, err := a.requestMissing(ctx)
		if blocker == nil {
			return nil, nil
		}
		// If ctx ends while the call outlasts a rival, perhaps nobody does the work. With lastHeld,
		// abort would add ErrHeld to the error.
		if err != nil && pause > 0 {
			blocker.lastHeld = nil
		}
		if err != nil {
			return blocker, err
		}
		if blocker.reply.Split {
			blocker.lastHeld = nil // otherwise abort would add ErrHeld once ctx has ended
			return blocker, blocker.publicError(errSplitVote)
		}
		later := a.members[blocker.index+1:]
		if pause == 0 && slices.ContainsFunc(later, (*member).isGranted) {
			roundTrip := a.locker.now().Mono - blocker.reply.SentAt.Mono
			pause = (rivalTime + rivalRoundTrips*roundTrip) / rivalPolls
		}
		mayBeRival := !blocker.lastHeld.Kept && !blocker.lastHeld.Legacy
		if pause == 0 || polls == rivalPolls || !mayBeRival {
			return blocker, blocker.lastHeld
		}
		a.giveBack(later)
		if stopped := a.locker.sleep(ctx, pause); stopped != nil {
			blocker.lastHeld = nil
			a.blocked = true
			return blocker, blocker.joinErrors(stopped)
		}
	}
}

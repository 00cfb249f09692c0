package commit

import (
	"context"
	"crypto/rand"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// A claim reads and then writes, while a holder that knows the ETag only writes. So a holder
// that commits without a pause wins nearly every race. A claim that keeps losing leaves a notice,
// and such a holder looks for one and pauses. The notice refuses nothing: only the register does.
const (
	// noticeAfter is how often a claim loses before it leaves a notice.
	noticeAfter = 2
	// noticeInterval is the least time between two notices, and between two looks. A longer
	// gap between commits ends a streak.
	noticeInterval = 250 * time.Millisecond
	// commitsPerLook is the least number of commits for one look.
	commitsPerLook = 4
	// giveWayFor is how long a holder pauses for one notice.
	giveWayFor = time.Second
)

func (r *Registers) noticeKey(resource string) string { return r.cfg.Layout.Folder(resource) + "claim" }

// leaveNotice asks older holders to pause for the claim of f.
func (r *Registers) leaveNotice(ctx context.Context, f fencedstore.Fence) {
	ctx, cancel := context.WithTimeout(ctx, r.bucket.AttemptTimeout)
	defer cancel()
	o := bucket.Object{Key: r.noticeKey(f.Resource), Metadata: register.Metadata(f.ID)}
	body := []byte(rand.Text())       // a new ETag each time
	_, _ = r.bucket.Put(ctx, o, body) // the claim goes on without it
}

// streak follows the commits that a session makes without a pause.
type streak struct {
	// The session's turn guards these.
	last, looked time.Time
	commits      int

	looking atomic.Bool
	seen    string       // ETag of the last notice; looking guards it
	waiting atomic.Int64 // fence ID of a notice that was not heeded yet
}

func (k *streak) committed() { k.last = time.Now() }

// claimWaits reports whether a newer claim has asked f to pause. During a streak it looks for
// a notice in the background.
func (r *Registers) claimWaits(ctx context.Context, sess *session, f fencedstore.Fence) bool {
	k, now := &sess.streak, time.Now()
	if now.Sub(k.last) > noticeInterval {
		k.looked, k.commits = now, 0
	}
	if k.commits++; k.commits > commitsPerLook && now.Sub(k.looked) >= noticeInterval && k.looking.CompareAndSwap(false, true) {
		k.looked, k.commits = now, 0
		go r.lookForNotice(context.WithoutCancel(ctx), f.Resource, k)
	}
	return k.waiting.Swap(0) > f.ID
}

func (r *Registers) lookForNotice(ctx context.Context, resource string, k *streak) {
	defer k.looking.Store(false)
	defer func() { _ = recover() }() // a client that panics does so in the commit too, where a caller hears of it
	ctx, cancel := context.WithTimeout(ctx, r.bucket.AttemptTimeout)
	defer cancel()
	info, err := r.bucket.HeadOnce(ctx, r.noticeKey(resource))
	if err != nil || info.ETag == k.seen {
		return
	}
	k.seen = info.ETag
	if id, err := strconv.ParseInt(info.Metadata[register.MetaFence], 10, 64); err == nil {
		k.waiting.Store(id)
	}
}

// giveWay waits until f is no longer the newest claim, or giveWayFor has passed. It returns
// errOutdated.
func (r *Registers) giveWay(ctx context.Context, f fencedstore.Fence) error {
	within, cancel := context.WithTimeout(ctx, giveWayFor)
	defer cancel()
	for i := 1; bucket.Pause(within, i) == nil; i++ {
		if st, err := r.Read(within, f.Resource); err != nil || CheckWrite(f, st.Register) != nil {
			break
		}
	}
	return errOutdated
}

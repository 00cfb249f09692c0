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

// A writer that knows the ETag only writes, while its rivals read and then write. So a writer
// that commits without a pause wins nearly every race. A rival that keeps losing leaves a notice,
// and a busy writer looks for notices and pauses. A notice refuses nothing: only the register does.
const (
	// noticeAfter is how often a rival loses before it leaves a notice.
	noticeAfter = 2
	// noticeInterval is the least time between two notices, and between two looks. A longer
	// gap between commits ends a streak.
	noticeInterval = 250 * time.Millisecond
	// commitsPerLook is the least number of commits for one look.
	commitsPerLook = 4
	// giveWayFor is how long a writer pauses for one notice.
	giveWayFor = time.Second
)

// The names of notices in a resource's folder. They differ, so that no writer hides a claim.
const (
	claimNotice  = "claim" // of a newer fence
	writerNotice = "write" // of the current fence
	// metaSeq is the version of the register to which a rival has lost.
	metaSeq = "seq"
)

// rival counts the races that one claim or commit has lost.
type rival struct {
	losses  int
	noticed time.Time
}

// lostTo records that f has lost to the version st, and leaves a notice when one is due.
func (r *Registers) lostTo(ctx context.Context, v *rival, f fencedstore.Fence, st State) {
	v.losses++
	if v.losses < noticeAfter || time.Since(v.noticed) < noticeInterval {
		return
	}
	name := writerNotice
	if st.Register.Fence < f.ID {
		name = claimNotice
	}
	o := r.objects.Describe(f, name, "")
	o.Metadata[metaSeq] = strconv.FormatInt(st.Seq(), 10)
	ctx, cancel := context.WithTimeout(ctx, r.bucket.AttemptTimeout)
	defer cancel()
	_ = r.bucket.Overwrite(ctx, o, []byte(rand.Text())) // a new ETag each time; the rival goes on without it
	v.noticed = time.Now()
}

// streak follows the commits that a session makes without a pause.
type streak struct {
	// The session's turn guards these.
	last, looked  time.Time
	commits       int
	since, latest int64 // versions between which no rival has written

	looking              atomic.Bool
	seenClaim, seenWrite string // ETags of the last notices; looking guards them

	// Notices that were not heeded yet.
	claimFence atomic.Int64
	writerSeq  atomic.Int64
}

func (k *streak) tried() { k.last = time.Now() }

func (k *streak) wrote(seq int64) {
	if seq != k.latest+1 {
		k.since = seq
	}
	k.latest = seq
}

// giveWay pauses if a rival has asked for it, until that one has written or giveWayFor has
// passed. It reports whether it has paused.
func (r *Registers) giveWay(ctx context.Context, k *streak, f fencedstore.Fence, base State) bool {
	r.watchNotices(ctx, k, f)
	claim := k.claimFence.Swap(0) > f.ID
	writer := k.writerSeq.Swap(0) >= max(k.since, 1) && base.Seq() == k.latest
	if !claim && !writer {
		return false
	}
	within, cancel := context.WithTimeout(ctx, giveWayFor)
	defer cancel()
	for i := 1; bucket.Pause(within, i) == nil; i++ {
		st, err := r.Read(within, f.Resource)
		if err != nil || CheckWrite(f, st.Register) != nil || (!claim && st.Seq() > base.Seq()) {
			break
		}
	}
	return true
}

// watchNotices looks for notices in the background during a streak.
func (r *Registers) watchNotices(ctx context.Context, k *streak, f fencedstore.Fence) {
	now := time.Now()
	if now.Sub(k.last) > noticeInterval {
		k.looked = now
		k.commits = 0
	}
	k.commits++
	if k.commits > commitsPerLook && now.Sub(k.looked) >= noticeInterval && k.looking.CompareAndSwap(false, true) {
		k.looked = now
		k.commits = 0
		go r.lookForNotices(context.WithoutCancel(ctx), k, f)
	}
}

func (r *Registers) lookForNotices(ctx context.Context, k *streak, f fencedstore.Fence) {
	defer k.looking.Store(false)
	defer func() { _ = recover() }() // a client that panics does so in the commit too, where a caller hears of it
	ctx, cancel := context.WithTimeout(ctx, r.bucket.AttemptTimeout)
	defer cancel()
	folder := r.cfg.Layout.Folder(f.Resource)
	if id, _ := r.newNotice(ctx, folder+claimNotice, &k.seenClaim); id > f.ID {
		k.claimFence.Store(id)
	} else if id, seq := r.newNotice(ctx, folder+writerNotice, &k.seenWrite); id == f.ID {
		k.writerSeq.Store(seq)
	}
}

// newNotice returns what the notice at key says, or zeros if its ETag is seen.
func (r *Registers) newNotice(ctx context.Context, key string, seen *string) (fenceID, seq int64) {
	info, err := r.bucket.HeadOnce(ctx, key)
	if err != nil || info.ETag == *seen {
		return 0, 0
	}
	*seen = info.ETag
	fenceID, _ = strconv.ParseInt(info.Metadata[register.MetaFence], 10, 64)
	seq, _ = strconv.ParseInt(info.Metadata[metaSeq], 10, 64)
	return fenceID, seq
}

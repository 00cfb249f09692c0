package redisstore

import (
	"context"
	"errors"
	"strconv"
	"strings"

	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/internal/outlive"
)

var errExpired = errors.New("the commands ran, but their replies were lost and have expired: see Options.ReceiptTTL")

// exec runs b, guarded by fences. It returns one reply for each command that ran, or several for a
// command that was split.
func (s *Store) exec(ctx context.Context, fences txguard.Fences, b *batch) ([]any, error) {
	l := idleLanes.take()
	defer idleLanes.put(l)
	d := &delivery{ctx: ctx, op: "write", fence: fences.First()}
	var reply any
	err := s.withSlots(func(slotted bool) (err error) {
		if slotted || s.isCluster() {
			if fences, err = s.fitToSlot(ctx, fences, b); err != nil {
				return err
			}
		}
		if reply, err = s.sendBatch(ctx, d, l, fences, b, true); isMigrating(err) {
			// While a hash slot migrates, Redis rejects a script that names a missing key. The key
			// for saved replies may not exist yet, so retry without it.
			reply, err = s.sendBatch(ctx, d, l, fences, b, false)
		}
		return err
	})
	if err != nil && strings.HasPrefix(err.Error(), "redis: can't marshal") {
		err = pkg.Invalid("a command", "has an argument that cannot be sent: "+err.Error())
	}
	if err != nil {
		return nil, d.fail(ctx, err)
	}
	switch answer := reply.(type) {
	case []any:
		if b.isAnsweredBy(answer) {
			return answer, nil
		}
	case int64:
		return nil, d.unknown(errExpired)
	case string:
		index, stored, _ := strings.Cut(answer, ":")
		if i, err := strconv.Atoi(index); err == nil && i >= 0 && i < len(fences.All) {
			d.resolveAttempt()
			return nil, d.fail(ctx, s.explainRefusal(ctx, fences.All[i], stored))
		}
	}
	return nil, d.fail(ctx, unexpectedReply(reply))
}

// fitToSlot prepares a write for a Cluster, where a script can access only one hash slot. It
// returns the fences that the script can check: those with the first fence's hash tag.
//
// It fails if the write needs another hash tag, either for a key of b or for a fence that must be
// checked.
func (s *Store) fitToSlot(ctx context.Context, fences txguard.Fences, b *batch) (txguard.Fences, error) {
	f := fences.First()
	if err := b.checkTag(hashTag(s.markKey(f.Resource))); err != nil {
		return fences, err
	}
	sameTag, otherTag, err := s.splitByTag(fences)
	if err != nil {
		return fences, err
	}
	return sameTag, s.checkUnclaimed(ctx, f, otherTag)
}

// sendBatch runs b through exec.lua. If withRepliesKey is true, the script saves long replies in a
// separate key that expires, rather than with the mark.
func (s *Store) sendBatch(ctx context.Context, d *delivery, l lane, fences txguard.Fences, b *batch, withRepliesKey bool) (any, error) {
	keys := make([]string, 0, len(fences.All)+len(b.keys)+1)
	marks := make([]any, 0, len(fences.All))
	for _, f := range fences.All {
		keys = append(keys, s.markKey(f.Resource))
		marks = append(marks, formatMark(f))
	}
	keys = append(keys, b.keys...)
	if b.mayUseDeletedKey {
		// While a hash slot migrates, a script cannot use a key that it has deleted, and would fail
		// halfway. With a key that never exists, Redis rejects the whole script with TRYAGAIN.
		keys = append(keys, s.repliesKey(keys[0], lane{id: "none"}))
	}
	var ttl int64
	if withRepliesKey {
		keys = append(keys, s.repliesKey(keys[0], l))
		ttl = s.receiptTTL.Milliseconds()
	}
	settings := []any{l.id, l.seq, ttl, b.needsMemory, !s.continueOnError, len(fences.All), fences.Required()}
	// go-redis cuts a sent command only at a deadline, if at all. Its retries and its wait for a
	// connection must still end with ctx.
	if _, hasDeadline := ctx.Deadline(); hasDeadline {
		var stop func() bool
		ctx, stop = outlive.Context(ctx, outlive.WriteGrace, func() bool { return false })
		defer stop()
	}
	return execScript.run(ctx, s.client, d, keys, settings, marks, b.args)
}

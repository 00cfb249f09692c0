package s3compat

import (
	"context"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/commit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/repair"
)

// LostAndFound begins the keys that [Store.Repair] gives to values without one.
const LostAndFound = "lost+found/"

// Repaired is what a [Store.Repair] has found.
type Repaired struct {
	// Unreadable are the keys in pages that are missing or corrupt. Which keys these were is not
	// known; some of their values may be in Found.
	Unreadable []KeyRange
	// Missing are the keys whose data is gone, sorted. They were deleted.
	Missing []string
	// Damaged are the keys whose data has the wrong size, sorted. They stay, and reading them is
	// an [ErrCorrupt]: put or delete them.
	Damaged []string
	// Found are the values below [LostAndFound], also those of earlier repairs. Values of earlier
	// commits come first.
	Found []Found
}

// KeyRange is the keys from From up to, and without, To. An empty To means no end.
type KeyRange struct{ From, To string }

// Found is a value that a lost page or register may have referred to. It may also be one that was
// replaced, deleted or never committed.
type Found struct {
	// Key is where the value is now: [LostAndFound], an ID, and if it fits a slash and Was.
	Key string
	// Was is the key under which it was put. It is empty for a presigned upload, and for most
	// values that release 0.2.0 or older has written. Only the first Repair tells a key that
	// is too long to be part of Key.
	Was string
}

// Repair makes f's resource usable again after the bucket has lost objects, or the register was
// deleted or replaced by an older one. In one commit it keeps every key that can be read, removes
// the others, and gives each value without a key one below [LostAndFound]. That includes
// uncommitted uploads of older fences, which look the same. It deletes no object. Copy the
// found values that you want, and delete their keys.
//
// Restore what you can from a backup first. Repair lists all objects of the resource, and reads
// and writes all its pages, but does not check values against their checksums. Errors are those
// of [Store.Update].
func (s *Store) Repair(ctx context.Context, f fencedstore.Fence) (Repaired, error) {
	const op = "repair"
	if err := s.checkWritable(ctx, f); err != nil {
		return Repaired{}, s.wrapFenced(op, f, err)
	}
	var report repair.Report
	err := s.registers.Commit(ctx, op, f, commit.Write{Changes: []commit.Change{func(ctx context.Context, d *register.Draft) (err error) {
		report, err = repair.Run(ctx, s.bucket, s.layout.Folder(f.Resource), d, LostAndFound)
		return guard.WithCause(ctx, err)
	}}})
	if err = fencedstore.ReportWrite(ctx, s.wrapFenced(op, f, err)); err != nil {
		return Repaired{}, err
	}
	r := Repaired{Missing: report.Missing, Damaged: report.Damaged}
	for _, keys := range report.Unreadable {
		r.Unreadable = append(r.Unreadable, KeyRange(keys))
	}
	for _, found := range report.Found {
		r.Found = append(r.Found, Found(found))
	}
	return r, nil
}

package s3compat

import (
	"context"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/commit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/repair"
)

// LostAndFound is the prefix of the keys that [Store.Repair] gives to values that have lost their
// key.
const LostAndFound = "lost+found/"

// Repaired is what a [Store.Repair] has found.
type Repaired struct {
	// Unreadable are the ranges of keys whose pages are missing or corrupt. The keys themselves are
	// lost, but some of their values may be in Found.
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

// KeyRange is a range of keys that includes From and excludes To. An empty To means no end.
type KeyRange struct{ From, To string }

// Found is a value that a lost page or register may have referred to. It may also be one that was
// replaced, deleted or never committed.
type Found struct {
	// Key is the value's new key: [LostAndFound] and an ID, followed by a slash and Was if that
	// fits.
	Key string
	// Was is the key under which it was put. It is empty for a presigned upload, and for most
	// values that release 0.2.0 or older has written. If it is too long to be part of Key, only the
	// first Repair reports it.
	Was string
}

// Repair makes f's resource usable again after the bucket has lost objects, or the register was
// deleted or replaced by an older one. In one commit it keeps every readable key, and removes the
// other keys. Each value without a key gets a new key below [LostAndFound]. So do uncommitted
// uploads of older fences, which look the same. It deletes no object. Copy the found values that
// you want, and delete their keys.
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

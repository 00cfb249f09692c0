package s3compat

import (
	"context"
	"math"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/commit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/repair"
)

// LostAndFound is the prefix of the keys under which [Store.Repair] puts the values that it
// recovers.
const LostAndFound = "lost+found/"

// Repaired is the report of [Store.Repair], or of its dry run, [Store.PreviewRepair].
type Repaired struct {
	// Unreadable lists the key ranges for which the key index is missing or corrupt. Those keys are
	// lost, but some of their values may be in Found.
	Unreadable []KeyRange
	// Missing are the keys whose data is gone, sorted. Repair deletes these keys.
	Missing []string
	// Damaged is the sorted list of keys whose data has the wrong size. Repair keeps these keys, and
	// reads fail with [ErrCorrupt] until you overwrite or delete them.
	Damaged []string
	// Found lists all values whose keys begin with [LostAndFound], including those from earlier
	// repairs, in the order in which they were written.
	Found []Found
}

// KeyRange is a range of keys that includes From and excludes To. An empty To means no end.
type KeyRange struct{ From, To string }

// Found describes a value that [Store.Repair] has recovered: the value was still in the bucket, but
// no key referred to it. Either its key was lost, or the value is just garbage that was replaced,
// deleted, or refused as a stale write.
//
// A recovered value may lack its Metadata and its checksum. A small value that was stored only in a
// lost part of the key index cannot be recovered.
type Found struct {
	// Key is the value's new key: [LostAndFound] + ID + "/" + the original key. It ends at the ID
	// if the original key is unknown, or would make Key too long or a duplicate.
	Key string
	// Was holds the value's original key: the key that was given to Put, even if the value was
	// later copied. The field is empty in these cases:
	//   - The value is a presigned upload.
	//   - The value's object has no metadata "key".
	//   - An earlier Repair recovered the value, and could not include the original key in Key.
	Was string
}

// Repair makes f's resource usable again after the bucket has lost objects, or the register was
// deleted or replaced by an older one. In one commit it keeps every readable key, and removes the
// other keys. It deletes no object.
//
// Once Repair has seen damage, it recovers every value that no key refers to, by giving the value a
// key below [LostAndFound]. This includes replaced, deleted and refused values. An uncommitted
// upload of an older fence counts as damage, since it looks the same as a value whose key was lost.
// Copy the recovered values that you want, and delete their keys. Uncommitted uploads of f are left
// alone, unless part of the key index was lost, or the register was restored after f was claimed.
// Objects of fences newer than f are never recovered.
//
// First stop all programs that write or run GC, restore what you can from a backup, and see
// [Store.PreviewRepair]. [docs/s3.md] has the steps. Repair lists all objects of the resource, and
// rewrites its whole key index. It does not look at the objects of [Store.Publish]. Errors are
// those of [Store.Update].
//
// Special cases:
//   - Repair compares sizes, not checksums, so it can overlook a value whose reads fail with
//     [ErrCorrupt]. If you cannot restore such a value, delete its object. Repair then reports the
//     key as missing, and recovers its earlier values. To find the object's name, run the script in
//     [docs/internals/s3-layout.md] and print $data.
//   - If you restore a missing object later, acquire the lock anew and call Repair again. GC keeps the
//     object until then.
//   - If you delete a recovered value, a second Repair brings it back. To prevent that, wait for
//     Options.Grace and run GC first.
//   - Stop GC as soon as you notice a loss. It removes a key's earlier values even if the current
//     value is missing. A GC that is already running can still delete what Repair recovers.
//   - To start over, call Repair and then [Batch.Clear]. If only pages of the key index are lost,
//     Clear is enough.
//
// [docs/internals/s3-layout.md]: https://github.com/fenced-go/fenced/blob/main/docs/internals/s3-layout.md
// [docs/s3.md]: https://github.com/fenced-go/fenced/blob/main/docs/s3.md
func (s *Store) Repair(ctx context.Context, f fencedstore.Fence) (Repaired, error) {
	const op = "repair"
	if err := s.checkWritable(ctx, f); err != nil {
		return Repaired{}, s.wrapFenced(op, f, err)
	}
	folder := s.layout.Folder(f.Resource) // the change must not read f, because it can outlive this call
	var report repair.Report
	err := s.registers.Commit(ctx, op, f, commit.Write{Changes: []commit.Change{func(ctx context.Context, d *register.Draft) (err error) {
		report, err = repair.Run(ctx, s.bucket, folder, d, LostAndFound)
		return storekit.WithCause(ctx, err)
	}}})
	if err = fencedstore.ReportWrite(ctx, s.wrapFenced(op, f, err)); err != nil {
		return Repaired{}, err
	}
	return repairedOf(report), nil
}

// PreviewRepair is a dry run of [Store.Repair]. It needs no fence, writes nothing, and works with
// Options.ReadOnly.
//
// The report is the one that the lock's next holder would get. To that holder, the current holder's
// uncommitted uploads look like values whose keys were lost, so they count as damage.
//
// The report is empty if the resource does not exist. Errors are those of [Store.List].
func (s *Store) PreviewRepair(ctx context.Context, resource string) (Repaired, error) {
	var report repair.Report
	err := s.view(ctx, resource, func(st commit.State) (err error) {
		d := s.registers.NewDraft(st, fencedstore.Fence{Resource: resource, ID: math.MaxInt64})
		report, err = repair.Run(ctx, s.bucket, s.layout.Folder(resource), d, LostAndFound)
		return err
	})
	if err != nil {
		return Repaired{}, s.wrapError("preview repair", s.layout.Key(resource), fencedstore.Fence{}, err)
	}
	return repairedOf(report), nil
}

func repairedOf(report repair.Report) Repaired {
	r := Repaired{Missing: report.Missing, Damaged: report.Damaged}
	for _, keys := range report.Unreadable {
		r.Unreadable = append(r.Unreadable, KeyRange(keys))
	}
	for _, found := range report.Found {
		r.Found = append(r.Found, Found(found))
	}
	return r
}

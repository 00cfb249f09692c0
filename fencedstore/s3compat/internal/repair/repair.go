// Package repair implements Store.Repair of s3compat. It removes the keys whose objects are gone,
// and gives new keys to unreferenced values. It makes these changes in memory, and the caller
// commits them.
package repair

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/object"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/parallel"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// Report is what [Run] has changed. s3compat.Repaired documents the fields.
type Report struct {
	Unreadable []register.KeyRange
	Missing    []string
	Damaged    []string
	Found      []Found
}

// Found describes a recovered value. Key is its lost+found key, and Was its original key, if known.
type Found struct{ Key, Was string }

// Run edits d, the register's next version, to match the objects in folder. It deletes the keys
// whose objects are gone. If anything appears lost or corrupt, it also gives each unreferenced
// value a new key that begins with prefix.
func Run(ctx context.Context, b *bucket.Bucket, folder string, d *register.Draft, prefix string) (Report, error) {
	listed, err := b.ListObjects(ctx, folder+register.DataPrefix)
	if err != nil {
		return Report{}, err
	}
	sizes := make(map[string]int64, len(listed))
	for _, o := range listed {
		sizes[strings.TrimPrefix(o.Key, folder)] = o.Size
	}
	lost, err := d.Salvage(ctx)
	if err != nil {
		return Report{}, err
	}
	r := &repairer{bucket: b, folder: folder, draft: d, prefix: prefix, report: Report{Unreadable: lost}, oldKeys: map[string]string{}}
	if err := r.checkValues(ctx, sizes); err != nil {
		return Report{}, err
	}
	damaged := len(lost)+len(r.report.Missing)+len(r.report.Damaged) > 0
	keyless, err := d.Keyless(ctx, slices.Collect(maps.Keys(sizes)), damaged)
	if err != nil {
		return Report{}, err
	}
	if err := r.adopt(ctx, keyless); err != nil {
		return Report{}, err
	}
	err = d.Range(ctx, prefix, "", func(key string, _ *register.Entry) bool {
		r.report.Found = append(r.report.Found, Found{key, cmp.Or(r.oldKeys[key], r.oldKey(key))})
		return true
	})
	return r.report, err
}

type repairer struct {
	bucket  *bucket.Bucket
	folder  string
	draft   *register.Draft
	prefix  string
	report  Report
	oldKeys map[string]string // maps each new lost+found key to the value's original key
}

// checkValues deletes the keys whose objects are gone, and reports those whose objects have the
// wrong size. sizes comes from a listing of the bucket.
func (r *repairer) checkValues(ctx context.Context, sizes map[string]int64) error {
	var keys, names []string // keys whose objects the listing lacks, and those objects' names
	err := r.draft.Range(ctx, "", "", func(key string, en *register.Entry) bool {
		switch size, listed := sizes[en.Data]; {
		case en.Inline():
		case !listed:
			keys = append(keys, key)
			names = append(names, en.Data)
		case size != en.Size:
			r.report.Damaged = append(r.report.Damaged, key)
		}
		return true
	})
	if err != nil {
		return err
	}
	// The listing may be out of date, so confirm with a read that each unlisted object is gone.
	absent := make([]bool, len(keys))
	err = parallel.Each(ctx, len(keys), object.MaxParallel, func(i int) error {
		_, err := r.read(ctx, names[i], 0)
		absent[i] = bucket.IsAbsent(err)
		if absent[i] {
			return nil
		}
		return err
	})
	for i, key := range keys {
		if absent[i] {
			r.draft.Delete(key)
			r.report.Missing = append(r.report.Missing, key)
		}
	}
	return err
}

func (r *repairer) read(ctx context.Context, name string, limit int64) (body []byte, err error) {
	err = r.bucket.RetryWithTimeout(ctx, limit, func(ctx context.Context) (err error) {
		body, _, err = r.bucket.Get(ctx, r.folder+name, limit)
		return err
	})
	return body, err
}

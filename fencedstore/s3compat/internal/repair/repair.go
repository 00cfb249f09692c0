// Package repair brings the next version of a register in line with the objects that exist.
package repair

import (
	"cmp"
	"context"
	"fmt"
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
	Found      []Found
}

// Found is the new key of a value, and its old one if that is known.
type Found struct{ Key, Was string }

// Run repairs the draft of the resource in folder. Found values get keys that begin with prefix.
func Run(ctx context.Context, b *bucket.Bucket, folder string, d *register.Draft, prefix string) (Report, error) {
	listed, err := b.ListObjects(ctx, folder+register.DataPrefix)
	if err != nil {
		return Report{}, err
	}
	names := make([]string, len(listed))
	for i, o := range listed {
		names[i] = strings.TrimPrefix(o.Key, folder)
	}
	damage, err := d.Salvage(ctx, names)
	if err != nil {
		return Report{}, err
	}
	r := &repairer{bucket: b, folder: folder, draft: d, prefix: prefix, report: Report{Unreadable: damage.Lost}}
	if err := r.deleteMissing(ctx, damage.Unlisted); err != nil {
		return Report{}, err
	}
	orphans := make([]orphan, len(damage.Orphans))
	err = parallel.Each(ctx, len(orphans), object.MaxParallel, func(i int) (err error) {
		orphans[i], err = r.examine(ctx, damage.Orphans[i])
		return err
	})
	if err != nil {
		return Report{}, err
	}
	r.adopt(orphans)
	return r.report, nil
}

type repairer struct {
	bucket *bucket.Bucket
	folder string
	draft  *register.Draft
	prefix string
	report Report
}

// deleteMissing deletes the keys whose data the store calls absent. A listing alone may be behind.
func (r *repairer) deleteMissing(ctx context.Context, unlisted map[string]string) error {
	keys := slices.Sorted(maps.Keys(unlisted))
	absent := make([]bool, len(keys))
	err := parallel.Each(ctx, len(keys), object.MaxParallel, func(i int) error {
		_, err := r.read(ctx, unlisted[keys[i]], 0)
		if absent[i] = bucket.IsAbsent(err); absent[i] {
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

// orphan is an object without a reference.
type orphan struct {
	name    string
	value   *register.Entry            // nil for a page
	was     string                     // key of the value
	entries map[string]*register.Entry // of a leaf
}

// examine finds out what an object holds. One that is gone counts as an empty page.
func (r *repairer) examine(ctx context.Context, name string) (orphan, error) {
	o := orphan{name: name}
	info, err := r.bucket.Head(ctx, r.folder+name)
	if bucket.IsAbsentHead(err) { // which a proxy may have said
		if _, again := r.read(ctx, name, 0); bucket.IsAbsent(again) {
			return o, nil
		}
	}
	if err != nil {
		return o, err
	}
	if o.was = register.KeyHint(info.Metadata); o.was == "" && info.Size <= register.MaxPageSize {
		body, err := r.read(ctx, name, info.Size)
		var isPage bool
		if o.entries, isPage = register.ReadOrphan(name, body); isPage || err != nil {
			return o, err
		}
	}
	o.value = &register.Entry{Size: info.Size, Type: info.ContentType, Data: name, ETag: info.ETag}
	return o, nil
}

// adopt gives keys to the values in orphans. An entry of a leaf knows more than its object.
func (r *repairer) adopt(orphans []orphan) {
	described := map[string]*register.Entry{}
	keyOf := map[string]string{}
	for _, o := range orphans {
		for key, en := range o.entries {
			described[en.Data], keyOf[en.Data] = en, max(key, keyOf[en.Data])
		}
	}
	for _, o := range orphans {
		if o.value != nil {
			r.put(o.name, cmp.Or(o.was, keyOf[o.name]), cmp.Or(described[o.name], o.value))
			continue
		}
		r.draft.Release(o.name)
		for _, key := range slices.Sorted(maps.Keys(o.entries)) {
			if en := o.entries[key]; en.Inline() {
				r.put(o.name, key, en)
			}
		}
	}
}

// put stores en, which was found in the object name.
func (r *repairer) put(name, was string, en *register.Entry) {
	id := r.prefix + strings.ReplaceAll(strings.TrimPrefix(name, register.DataPrefix), "/", "-")
	key := id + "/" + was
	if was == "" || register.KeyFault(key) != "" {
		key = fmt.Sprint(id, "-", len(r.report.Found))
	}
	r.draft.Put(key, en)
	r.report.Found = append(r.report.Found, Found{key, was})
}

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

// orphan is an object that no key refers to, including known garbage.
type orphan struct {
	name    string
	value   *register.Entry            // set if the object holds user data
	keyHint string                     // the value's original key, from the object's metadata
	entries map[string]*register.Entry // set if the object is a leaf page
}

// examine finds out whether the named object holds user data or an internal page, such as part of
// the key index. If the object is gone, the result has nothing to recover.
func (r *repairer) examine(ctx context.Context, name string) (orphan, error) {
	o := orphan{name: name}
	info, err := r.bucket.Head(ctx, r.folder+name)
	if bucket.IsAbsentHead(err) { // a 404 to HEAD may come from a proxy, so confirm it with a GET
		if _, again := r.read(ctx, name, 0); bucket.IsAbsent(again) {
			return o, nil
		}
	}
	if err != nil {
		return o, err
	}
	if o.keyHint = register.KeyHint(info.Metadata); o.keyHint == "" && info.Size <= register.MaxPageSize {
		body, err := r.read(ctx, name, info.Size)
		var isPage bool
		if o.entries, isPage = register.ReadOrphan(name, body); isPage || err != nil {
			return o, err
		}
	}
	o.value = &register.Entry{Size: info.Size, Type: info.ContentType, Data: name, ETag: info.ETag}
	return o, nil
}

// adopt handles the objects that no key refers to. It recovers user data under lost+found keys, and
// hands old pages of the key index to GC.
func (r *repairer) adopt(ctx context.Context, names []string) error {
	objects := make([]orphan, len(names))
	err := parallel.Each(ctx, len(names), object.MaxParallel, func(i int) (err error) {
		objects[i], err = r.examine(ctx, names[i])
		return err
	})
	if err != nil {
		return err
	}
	// A recovered value should get back its key, checksum and metadata. Old pages of the key index
	// may still have these details, so collect them by object name.
	described := map[string]*register.Entry{}
	keyOf := map[string]string{}
	for _, o := range objects {
		for key, en := range o.entries {
			described[en.Data] = en
			keyOf[en.Data] = max(r.oldKey(key), keyOf[en.Data])
		}
	}
	for _, o := range objects {
		if o.value == nil {
			r.draft.Release(o.name)
		} else {
			r.putFound(o.name, cmp.Or(o.keyHint, keyOf[o.name]), cmp.Or(described[o.name], o.value))
		}
	}
	return r.adoptInline(ctx, objects)
}

// adoptInline recovers the small values that were stored inside old pages of the key index. It
// skips duplicates, and values that are still readable under their original key.
func (r *repairer) adoptInline(ctx context.Context, leaves []orphan) error {
	taken := map[[2]string]bool{}
	for _, o := range slices.Backward(leaves) {
		// Sort, so that PreviewRepair and Repair generate the same lost+found keys.
		for _, key := range slices.Sorted(maps.Keys(o.entries)) {
			en := o.entries[key]
			current, err := r.draft.Get(ctx, key)
			if err != nil {
				return err
			}
			if value := [2]string{r.oldKey(key), en.SHA256}; en.Inline() && !taken[value] && (current == nil || current.SHA256 != en.SHA256) {
				taken[value] = true
				r.putFound(o.name, key, en)
			}
		}
	}
	return nil
}

// putFound stores a recovered value under a new key, "lost+found/ID/original-key". The ID comes
// from the object in which the value was found. The original key is omitted if it is unknown or
// unusable.
func (r *repairer) putFound(name, was string, en *register.Entry) {
	id := r.prefix + strings.ReplaceAll(strings.TrimPrefix(name, register.DataPrefix), "/", "-")
	was = r.oldKey(was)
	key := id + "/" + was
	if _, taken := r.oldKeys[key]; taken || was == "" || register.KeyFault(key) != "" {
		key = fmt.Sprint(id, "-", len(r.oldKeys))
	}
	r.draft.Put(key, en)
	r.oldKeys[key] = was
}

// oldKey returns the original key inside a lost+found key: "lost+found/ID/a/b" becomes "a/b". Other
// keys are returned unchanged.
func (r *repairer) oldKey(key string) string {
	for strings.HasPrefix(key, r.prefix) {
		_, key, _ = strings.Cut(key[len(r.prefix):], "/")
	}
	return key
}

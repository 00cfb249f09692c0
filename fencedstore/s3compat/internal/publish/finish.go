package publish

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/object"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/parallel"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// FinishAll resolves the unfinished writes that a claim has found. It completes the uploads that
// have passed the fence check, and aborts the other uploads of older holders.
func (p *Publisher) FinishAll(ctx context.Context, f fencedstore.Fence, records map[string]*register.Record) error {
	keys := slices.Collect(maps.Keys(records))
	err := parallel.Each(ctx, len(keys), object.MaxParallel, func(i int) error {
		t := target{f, keys[i]}
		r := records[keys[i]]
		switch {
		case r.Committed():
			return p.finish(ctx, t, r)
		case r.Fence == f.ID: // a repeated claim must not abort its own holder's running upload
			return nil
		}
		p.abortStrayUploads(ctx, t, r)
		return p.removeRecord(ctx, t, r)
	})
	if err == nil || isFenceRefusal(err) {
		return err
	}
	return &fencedstore.UnknownOutcomeError{Op: "claim", Fence: f, Err: storekit.WithCause(ctx, unwrapUnknown(err))}
}

// abortStrayUploads tries to abort the uploads that failed attempts have left open on t's key. It
// spares r.Upload.
//
// Call it only before r.Upload is stored in the register. After that, the store may be assembling
// the object, and an abort could destroy it.
func (p *Publisher) abortStrayUploads(ctx context.Context, t target, r *register.Record) {
	ids, _ := p.Bucket.UploadsOf(ctx, t.key)
	if r.Upload != "" && !slices.Contains(ids, r.Upload) {
		// Our own upload seems to be missing, but may be listed under another ID. Abort nothing, to
		// be safe.
		return
	}
	// If the write's record is gone, a later write of the key may have begun. Stop, or we might
	// abort its upload.
	if current, _ := p.rereadRecord(ctx, t, r); current == nil {
		return
	}
	for _, id := range ids {
		if id != r.Upload {
			_ = p.Bucket.AbortUpload(ctx, bucket.Upload{Key: t.key, ID: id})
		}
	}
}

// finish completes an upload that another call left unfinished after passing the fence check. Once
// the object is visible, or can no longer appear, finish removes the upload's record.
func (p *Publisher) finish(ctx context.Context, t target, r *register.Record) error {
	shown, err := p.Bucket.Published(ctx, t.key)
	if err == nil && shown.Write != r.Write {
		c := &completer{Publisher: p, target: t, record: r}
		err = c.withAdvice(c.run(ctx))
	}
	if err == nil {
		err = p.removeRecord(ctx, t, r)
	}
	if err != nil && !isFenceRefusal(err) {
		return fmt.Errorf("finishing the upload %q of the key %q: %w", r.Upload, t.key, unwrapUnknown(err))
	}
	return err
}

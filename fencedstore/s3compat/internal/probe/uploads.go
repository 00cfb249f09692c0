package probe

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"net/http"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3err"
)

// Uploads tests that a completed multipart upload becomes visible with its metadata, and that
// completing it again does not overwrite a newer object. It reports whether the store accepts a
// condition on CompleteMultipartUpload.
func Uploads(ctx context.Context, b *bucket.Bucket, layout register.Layout) (conditional bool, err error) {
	p := &uploadProber{bucket: b, ctx: ctx, key: layout.Root() + scratchFolder + rand.Text(), conditional: true}
	defer p.remove()
	older, err := p.publish()
	if err != nil {
		return false, err
	}
	newer, err := p.publish()
	if err != nil {
		return false, err
	}
	// Replay the older upload's CompleteMultipartUpload, as a stale holder might. The newer object
	// must survive.
	//
	// Send the current ETag to test the worst case, in which If-Match passes. A real stale holder's
	// If-Match can pass if its successor has rewritten the object with unchanged bytes.
	older.Over = p.etag
	err = b.Retry(ctx, func() error {
		answer := b.Complete(ctx, p.key, older)
		status, _ := bucket.Status(answer)
		// Do not retry a 500: that is Ceph's answer for an upload that is gone.
		if bucket.Retryable(answer) && status != http.StatusInternalServerError {
			return answer
		}
		return nil
	})
	if err != nil {
		return false, err
	}
	shown, err := b.Published(ctx, p.key)
	if err == nil && shown.Write != newer.Write {
		err = fmt.Errorf("%w: a second completion of an upload replaces a newer object", s3err.ErrConditionsUnsupported)
	}
	return p.conditional, err
}

type uploadProber struct {
	prober

	conditional bool // true until the store refuses a conditional CompleteMultipartUpload
}

var errNotShown = fmt.Errorf("%w: a completed upload does not show with its metadata", s3err.ErrStaleReads)

// publish writes the scratch object, using a multipart upload with a single part.
func (p *uploadProber) publish() (r *register.Record, err error) {
	body := bucket.NewPayload(randomBody())
	r = &register.Record{Write: rand.Text(), Parts: make([]string, 1), Over: p.etag, Conditional: p.conditional}
	u, err := p.bucket.CreateUpload(p.ctx, bucket.Object{Key: p.key, Metadata: map[string]string{register.MetaPublish: r.Write}})
	if err != nil {
		return nil, err
	}
	r.Upload = u.ID
	err = p.bucket.RetryWithTimeout(p.ctx, 0, func(ctx context.Context) (err error) {
		r.Parts[0], err = p.bucket.PutPart(ctx, u, 0, body)
		return err
	})
	if err == nil {
		err = p.complete(r)
	}
	if err != nil {
		ctx, cancel := bucket.CleanUpContext(p.ctx)
		defer cancel()
		_ = p.bucket.AbortUpload(ctx, u)
	}
	return r, err
}

// complete sends CompleteMultipartUpload. If the store rejects If-Match or If-None-Match, it
// retries without the header.
func (p *uploadProber) complete(r *register.Record) error {
	var shown bucket.Shown
	var failed error
	answer := p.bucket.Retry(p.ctx, func() error {
		answer := p.bucket.Complete(p.ctx, p.key, r)
		shown, failed = p.bucket.Published(p.ctx, p.key)
		if failed != nil || shown.Write == r.Write {
			return nil //nolint:nilerr // failed was retried already, and is returned below
		}
		return answer
	})
	if r.Conditional && bucket.RefusesUpload(answer) {
		p.conditional = false
		r.Conditional = false
		return p.complete(r)
	}
	p.etag = shown.ETag
	if shown.Write == r.Write {
		return nil
	}
	return cmp.Or(failed, answer, errNotShown)
}

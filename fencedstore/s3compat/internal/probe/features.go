package probe

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
)

// This file checks optional features, which only some calls need. A store that lacks one can still
// fence, so a failure is reported but does not fail the probe.

// checkFeatures tests each optional feature on a scratch object at key. The key should resemble a
// real value's key, because a bucket policy can depend on the path.
func (p *prober) checkFeatures(key string) error {
	q := &prober{bucket: p.bucket, ctx: p.ctx, key: key, stored: randomBody()}
	for _, feature := range []struct {
		name string
		ask  func(context.Context) (string, error)
	}{
		{"values beyond InlineLimit can be written", q.writeData},
		{"a range of a value can be read", q.readRange},
		{"a conditional read shows a change", q.readChanged},
		{"GC and Resources can list objects", q.listObjects},
		{"values of PartSize and more can be written", q.writeParts},
		{"GC can list unfinished uploads", q.listUploads},
		{"GC can delete objects", q.deleteData},
	} {
		ctx, cancel := context.WithTimeout(p.ctx, p.bucket.AttemptTimeout)
		detail, err := feature.ask(ctx)
		cancel()
		p.found.Features = append(p.found.Features, newCheck(feature.name, detail, err))
		if err := storekit.ContextErr(p.ctx); err != nil {
			q.remove()
			return err
		}
	}
	return nil
}

// writeData checks that a value can be uploaded. It also detects whether the bucket policy requires
// If-Match or If-None-Match on every write.
func (p *prober) writeData(ctx context.Context) (string, error) {
	put := func() error { return p.bucket.Overwrite(ctx, p.object(), p.stored) }
	err := p.bucket.Retry(ctx, put)
	if !bucket.IsDenied(err) {
		return "without a condition", err
	}
	p.bucket.Traits.NeedsCondition = true
	err = p.bucket.Retry(ctx, put)
	p.bucket.Traits.NeedsCondition = err == nil
	return "only with a condition", err
}

func (p *prober) readRange(ctx context.Context) (string, error) {
	d, err := p.bucket.Open(ctx, p.key, bucket.Span{Offset: 1, Length: 4, Size: int64(len(p.stored))})
	if err != nil {
		return "", err
	}
	defer func() { _ = d.Close() }()
	got, err := io.ReadAll(io.LimitReader(d, slowSize))
	if err == nil && !bytes.Equal(got, p.stored[1:5]) {
		err = errors.New("other bytes came back")
	}
	return "4 bytes", err
}

func (p *prober) readChanged(ctx context.Context) (string, error) {
	err := p.bucket.Retry(ctx, func() error {
		_, _, err := p.bucket.GetIfChanged(ctx, p.key, slowSize, wrongETag)
		return err
	})
	if err != nil {
		p.bucket.Traits.NoConditionalReads.Store(true)
	}
	if p.bucket.Traits.NoConditionalReads.Load() {
		return "", errors.Join(errors.New("every read downloads the register"), err)
	}
	return "200", nil
}

func (p *prober) listObjects(ctx context.Context) (string, error) {
	listed, err := p.bucket.ListObjects(ctx, p.folder())
	if err == nil && !slices.ContainsFunc(listed, func(o bucket.Listed) bool { return o.Key == p.key }) {
		err = errors.New("a new object is not listed")
	}
	return "a new object is listed", err
}

// folder returns the scratch object's folder with a trailing slash, which a directory bucket
// requires in a list prefix.
func (p *prober) folder() string { return p.key[:strings.LastIndex(p.key, "/")+1] }

func (p *prober) listUploads(ctx context.Context) (string, error) {
	_, err := p.bucket.ListUploads(ctx, p.folder())
	return "200", err
}

// writeParts checks that a multipart upload works. It also detects whether the store verifies
// signed bodies.
func (p *prober) writeParts(ctx context.Context) (string, error) {
	q := p.sibling(".parts")
	u, err := p.bucket.CreateUpload(ctx, q.object())
	if err != nil {
		return "", err
	}
	defer q.remove()
	p.detectSignatureCheck(ctx, u)
	var etag string
	err = p.bucket.Retry(ctx, func() (err error) {
		etag, err = p.bucket.PutPart(ctx, u, 0, bucket.NewPayload(p.stored))
		return err
	})
	if err == nil {
		_, err = p.bucket.CompleteUpload(ctx, u, []string{etag}, int64(len(p.stored)))
	}
	if err != nil {
		ctx, cancel := bucket.CleanUpContext(ctx)
		defer cancel()
		_ = p.bucket.AbortUpload(ctx, u)
	}
	if p.bucket.Traits.ChecksSignature.Load() {
		return "data is checked by its SHA-256", err
	}
	return "data is checked by a second digest", err
}

// detectSignatureCheck finds out whether the store verifies a body against its signed SHA-256,
// which makes an MD5 unnecessary. It signs a part and an object with a wrong hash, and checks that
// both are rejected.
func (p *prober) detectSignatureCheck(ctx context.Context, u bucket.Upload) {
	// This test only decides whether uploads need an MD5, and directory buckets never use one.
	if p.bucket.IsDirectory() {
		return
	}
	p.bucket.Traits.ChecksSignature.Store(true)
	damaged := bucket.Payload{Bytes: p.stored, SHA256: bucket.NewPayload(randomBody()).SHA256}
	_, err := p.bucket.PutPart(ctx, u, 0, damaged)
	if bucket.IsDamaged(err) {
		_, err = p.bucket.Put(ctx, bucket.Object{Key: u.Key}, damaged)
	}
	p.bucket.Traits.ChecksSignature.Store(bucket.IsDamaged(err))
}

func (p *prober) deleteData(ctx context.Context) (string, error) {
	return "204", p.bucket.Delete(ctx, p.key)
}

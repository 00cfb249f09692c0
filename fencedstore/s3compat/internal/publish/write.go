package publish

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3err"
	"github.com/fenced-go/fenced/internal/outlive"
)

const op = "publish"

var (
	errOtherWriter = fmt.Errorf("%w: another process has written the key meanwhile", s3err.ErrContended)
	errNotShown    = errors.New("the key does not show the new object")
)

// write is one call of [Publisher.Write].
type write struct {
	*Publisher
	target

	record        register.Record // modified as the write proceeds, so commit only copies of it
	mayHaveStrays bool            // the key may have abandoned uploads
}

// Write sends body as a multipart upload of o, and records the upload in the register, which
// refuses a stale fence. It then makes the object visible with CompleteMultipartUpload. Write
// modifies o.Metadata.
func (p *Publisher) Write(ctx context.Context, f fencedstore.Fence, o bucket.Object, body io.Reader, sizeHint int64) error {
	conditional, err := p.probe(ctx)
	if err != nil {
		return fmt.Errorf("testing the store's multipart uploads: %w", err)
	}
	w := &write{Publisher: p, target: target{f, o.Key}, record: register.Record{Fence: f.ID, Write: rand.Text()}}
	release, err := p.lockLocal(ctx, w.target)
	if err != nil {
		return err
	}
	defer release()
	releasePermit, err := p.acquirePermit(ctx, f)
	if err != nil {
		return err
	}
	defer releasePermit()
	// If the register is not cached, read it before the commit. Commits run one at a time, so each
	// silent connection of the client would otherwise cost a round of deadlines.
	if _, err := p.Registers.Peek(ctx, f); err != nil {
		return err
	}
	if err := w.announce(ctx); err != nil {
		return unwrapUnknown(err)
	}
	abandoned := true
	defer func() {
		if abandoned {
			w.abandon(ctx)
		}
	}()
	w.record.Conditional = conditional
	if err := w.upload(ctx, o, body, sizeHint); err != nil {
		return w.explainUploadError(ctx, err)
	}
	// A committed upload must not be aborted. Disarm the deferred cleanup now, because the S3
	// client could panic after the commit has taken effect.
	abandoned = false
	if err := w.commitUpload(ctx); err != nil {
		abandoned = !errors.Is(err, fencedstore.ErrUnknownOutcome)
		return err
	}
	// The write is accepted, so only its completion can make the outcome known.
	ctx, stop := outlive.Context(ctx, outlive.WriteGrace, nil)
	defer stop()
	return w.complete(ctx)
}

// unfinishedError says that an earlier write of the key has to be finished first.
type unfinishedError struct{ record *register.Record }

func (*unfinishedError) Error() string { return "s3compat: an earlier write is unfinished" }

// announce records in the register that a write of the key has begun, so that a successor can find
// the upload if we crash.
//
// The key may still have an unfinished earlier write. If that write was committed, its object could
// appear at any time, so announce finishes it first. An uncommitted write is simply replaced.
func (w *write) announce(ctx context.Context) error {
	announced := w.record
	for {
		err := w.commit(ctx, w.target, func(d *register.Draft) error {
			earlier := d.Record(w.key)
			if earlier.Committed() {
				return &unfinishedError{earlier}
			}
			w.mayHaveStrays = earlier != nil
			return d.SetRecord(w.key, &announced)
		})
		unfinished, ok := errors.AsType[*unfinishedError](err)
		if !ok {
			return err
		}
		if err := w.finish(ctx, w.target, unfinished.record); err != nil {
			return err
		}
	}
}

// upload sends body as a multipart upload without completing it, and saves the details in w.record.
func (w *write) upload(ctx context.Context, o bucket.Object, body io.Reader, sizeHint int64) error {
	previous, err := w.Bucket.Published(ctx, w.key)
	if err != nil {
		return err
	}
	w.record.Over = previous.ETag
	o.Metadata[register.MetaPublish] = w.record.Write
	var u bucket.Upload
	err = w.Bucket.RetryWithTimeout(ctx, 0, func(ctx context.Context) (err error) {
		u, err = w.Bucket.CreateUploadOnce(ctx, o)
		if bucket.Classify(err) == bucket.Ambiguous {
			w.mayHaveStrays = true
		}
		return err
	})
	if err != nil {
		return err
	}
	w.record.Upload = u.ID
	if w.mayHaveStrays {
		w.abortStrayUploads(ctx, w.target, &w.record)
	}
	w.record.Parts, w.record.Size, err = w.Objects.PutParts(ctx, u, body, sizeHint)
	return err
}

// explainUploadError rereads the register if err says that the upload is gone. If a newer holder or
// another writer has taken over, it returns an error that says so.
func (w *write) explainUploadError(ctx context.Context, err error) error {
	if !bucket.IsUploadGone(err) {
		return err
	}
	current, readErr := w.rereadRecord(ctx, w.target, &w.record)
	switch {
	case isFenceRefusal(readErr):
		return readErr
	case readErr == nil && current == nil:
		return errOtherWriter
	}
	return err
}

// commitUpload stores the upload's ID in the register, and fails if the fence is stale. After this
// the write is accepted: if we crash, the next holder completes the upload for us.
func (w *write) commitUpload(ctx context.Context) error {
	committed := w.record
	return w.commit(ctx, w.target, func(d *register.Draft) error {
		if !d.Record(w.key).Is(&committed) {
			return errOtherWriter
		}
		return d.SetRecord(w.key, &committed)
	})
}

// abandon aborts the upload and removes the record of a write that was never committed. If that
// fails, the next claim cleans up.
func (w *write) abandon(ctx context.Context) {
	ctx, cancel := bucket.CleanUpContext(ctx)
	defer cancel()
	if w.record.Upload == "" && w.mayHaveStrays {
		w.abortStrayUploads(ctx, w.target, &w.record)
	}
	if w.record.Upload != "" {
		err := w.Bucket.AbortUpload(ctx, bucket.Upload{Key: w.key, ID: w.record.Upload})
		if bucket.Retryable(err) {
			return
		}
	}
	_ = w.removeRecord(ctx, w.target, &w.record)
}

// complete makes the uploaded object visible, and removes the write's record from the register.
func (w *write) complete(ctx context.Context) error {
	c := &completer{Publisher: w.Publisher, target: w.target, record: &w.record, maxWait: w.Bucket.SettleTimeout}
	c.facts.Alone = true
	err := c.run(ctx)
	if err != nil && outlive.Ended(ctx) != nil {
		c.giveUp(ctx)
	}
	err = c.withAdvice(err)
	if err == nil {
		// Removing the record checks the fence again. If that fails, do not report success: the
		// object may have appeared after a successor began its work.
		err = w.removeRecord(ctx, w.target, &w.record)
	}
	switch {
	case isFenceRefusal(err): // not wrapped: ErrStale and the like would tell the caller that nothing was written
		err = errors.New("a newer holder has taken over the committed write")
	case err != nil:
	case c.facts.Shown:
		return nil
	case c.refusal != nil && !c.facts.RecordRemoved:
		return c.refusal
	default:
		err = fmt.Errorf("the upload has ended: %w", errNotShown)
	}
	return &fencedstore.UnknownOutcomeError{Op: op, Fence: w.f, Err: unwrapUnknown(err)}
}

// unwrapUnknown strips an UnknownOutcomeError from err.
func unwrapUnknown(err error) error {
	if unknown, ok := errors.AsType[*fencedstore.UnknownOutcomeError](err); ok {
		return cmp.Or(unknown.Err, err)
	}
	return err
}

// isFenceRefusal, unlike fencedstore.IsRefused, also matches a refusal inside an unknown outcome.
func isFenceRefusal(err error) bool {
	return errors.Is(err, fencedstore.ErrStale) || errors.Is(err, fencedstore.ErrFenceReused) || errors.Is(err, fencedstore.ErrNotClaimed)
}

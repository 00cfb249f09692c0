package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// Span is a byte range of an object. Size is the size of the whole object.
type Span struct{ Offset, Length, Size int64 }

// Whole reports whether the span is all of its object.
func (s Span) Whole() bool { return s.Length == s.Size }

func (s Span) String() string { return fmt.Sprintf("%d-%d", s.Offset, s.Offset+s.Length-1) }

// Download reads a span of an object. If the connection is cut, or silent for AttemptTimeout, it
// requests the rest. It belongs to one goroutine.
type Download struct {
	Info

	bucket *Bucket
	ctx    context.Context //nolint:containedctx // Read has none
	key    string
	rest   Span
	tries  int // requests since the last byte arrived

	body      io.ReadCloser
	cancel    context.CancelFunc // ends the request
	idleTimer *time.Timer        // calls cancel if a read blocks for AttemptTimeout
}

// Open begins a download, which may be read for as long as ctx lasts.
func (b *Bucket) Open(ctx context.Context, key string, span Span) (*Download, error) {
	d := &Download{bucket: b, ctx: ctx, key: key, rest: span}
	out, err := d.request()
	if err != nil {
		return nil, err
	}
	if err := d.checkRange(out); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	d.Info = infoOf(out)
	return d, nil
}

// request asks for the unread rest of the span. The attempt's timeout covers only the start of the
// response, not the reading of its body.
func (d *Download) request() (out *s3.GetObjectOutput, err error) {
	in := &s3.GetObjectInput{Bucket: &d.bucket.Name, Key: &d.key}
	if !d.rest.Whole() {
		in.Range = aws.String("bytes=" + d.rest.String())
	}
	d.tries++
	err = d.bucket.RetryWithTimeout(d.ctx, 0, func(attemptCtx context.Context) error {
		bodyCtx, cancel := context.WithCancel(d.ctx)
		stop := context.AfterFunc(attemptCtx, cancel)
		out, err = send(bodyCtx, d.bucket, d.bucket.api.GetObject, in)
		if err == nil && !stop() {
			err = errors.Join(attemptCtx.Err(), out.Body.Close())
		}
		timedOut := errors.Is(attemptCtx.Err(), context.DeadlineExceeded)
		if timedOut && errors.Is(err, context.Canceled) {
			// Our own timeout fired. Do not wrap context.Canceled, which would suggest that the
			// caller canceled.
			err = fmt.Errorf("s3compat: the download did not start in time (%s): %w", err.Error(), context.DeadlineExceeded)
		}
		if err != nil {
			cancel()
			return err
		}
		d.body = out.Body
		d.cancel = cancel
		d.idleTimer = time.AfterFunc(d.bucket.AttemptTimeout, cancel)
		d.idleTimer.Stop()
		return nil
	})
	return out, err
}

func (d *Download) checkRange(out *s3.GetObjectOutput) error {
	if got := aws.ToString(out.ContentRange); !d.rest.Whole() && got != fmt.Sprintf("bytes %v/%d", d.rest, d.rest.Size) {
		return register.Corrupt(fmt.Sprintf("another range of the data came back: %q", got))
	}
	return nil
}

var errSilent = fmt.Errorf("s3compat: the connection fell silent: %w", io.ErrUnexpectedEOF)

// Read implements [io.Reader]. It must not be called after an error.
func (d *Download) Read(p []byte) (int, error) {
	for {
		n, err := d.readOnce(p)
		if err == nil || err == io.EOF || d.rest.Length <= 0 { //nolint:errorlint // what wraps it is the error of a body that broke
			return n, err
		}
		if err := d.resume(err); err != nil || n > 0 {
			return n, err
		}
	}
}

func (d *Download) readOnce(p []byte) (int, error) {
	d.idleTimer.Reset(d.bucket.AttemptTimeout)
	n, err := d.body.Read(p)
	d.idleTimer.Stop()
	if n > 0 {
		d.rest.Offset += int64(n)
		d.rest.Length -= int64(n)
		d.tries = 0
	}
	if errors.Is(err, context.Canceled) && d.ctx.Err() == nil {
		err = errSilent
	}
	return n, err
}

// resume requests the rest of the span after a read has failed with readErr. It returns nil if
// reading can continue.
func (d *Download) resume(readErr error) error {
	if d.tries == MaxTries || d.ctx.Err() != nil || d.cancel == nil {
		return readErr
	}
	_ = d.Close()
	if err := Pause(d.ctx, d.tries); err != nil {
		return errors.Join(readErr, err)
	}
	out, err := d.request()
	switch {
	case err != nil:
		return errors.Join(readErr, err)
	case unquote(out.ETag) != d.ETag:
		return register.Corrupt("the data has changed during the download")
	case d.checkRange(out) != nil: // the store serves no ranges
		return readErr
	}
	return nil
}

// Close implements [io.Closer].
func (d *Download) Close() error {
	if d.cancel == nil {
		return nil
	}
	defer d.cancel()
	d.cancel = nil
	return d.body.Close()
}

package probe

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3err"
)

// scratchWrite is a conditional write of the probe's scratch object.
type scratchWrite struct {
	etag string // for If-Match; empty means that the object must not exist
	body []byte
	// rival is the body of a competing write, or nil. If the object turns out to hold rival, this
	// write has lost and is not retried.
	rival []byte
	// onSend, if not nil, is called before each request. The callback that it returns gets the
	// request's result.
	onSend func() (onAnswer func(error))
}

func (p *prober) put(etag string, body []byte) (string, error) {
	return p.write(scratchWrite{etag: etag, body: body})
}

// write sends w until its outcome is known, and returns the new ETag.
func (p *prober) write(w scratchWrite) (etag string, err error) {
	inDoubt := false // an earlier request may have taken effect
	failed := p.bucket.Retry(p.ctx, func() error {
		etag, err = p.send(w)
		got := bucket.Classify(err)
		if got == bucket.Ambiguous {
			inDoubt = true
		}
		mustReadBack := inDoubt && got != bucket.Done && (got == bucket.Lost || w.rival != nil)
		if !mustReadBack {
			return err
		}
		stored, info, readErr := p.get()
		switch {
		case readErr != nil && !bucket.IsAbsent(readErr):
			return readErr
		case bytes.Equal(stored, w.body):
			etag, err = bucket.StrongETag(info.ETag)
		case w.rival != nil && bytes.Equal(stored, w.rival):
			return nil
		}
		return err
	})
	if failed != nil {
		return "", failed
	}
	return etag, err
}

func (p *prober) send(w scratchWrite) (etag string, err error) {
	if w.onSend != nil {
		onAnswer := w.onSend()
		defer func() { onAnswer(err) }()
	}
	return p.bucket.PutIf(p.ctx, p.object(), w.body, w.etag, nil)
}

func (p *prober) object() bucket.Object {
	return bucket.Object{Key: p.key, Metadata: register.Metadata(1)}
}

func (p *prober) get() (body []byte, info bucket.Info, err error) {
	err = p.bucket.RetryWithTimeout(p.ctx, 0, func(ctx context.Context) (err error) {
		body, info, err = p.bucket.Get(ctx, p.key, slowSize)
		return err
	})
	return body, info, err
}

// What to check when the probe is denied.
const (
	hintRead  = "is the right s3:ListBucket or s3:GetObject missing? Without the first, AWS denies reading a key that does not exist"
	hintWrite = "set Options.ReadOnly for credentials that cannot write, or ServerSideEncryption or ACL if the bucket's policy demands them"
)

// diagnose adds the likely cause to an unexpected error of a conditional write.
func (p *prober) diagnose(err error) error {
	status, code := bucket.Status(err)
	aboutHeaders := status == http.StatusNotImplemented || (status == http.StatusBadRequest && badHeaderCodes[code])
	if !aboutHeaders && !bucket.IsDenied(err) {
		return err
	}
	// The error does not say whether the store objects to the condition or to another header. To
	// find out, write without the condition.
	plain := p.sibling(".plain")
	plainErr := p.bucket.RetryWithTimeout(p.ctx, 0, func(ctx context.Context) error {
		return p.bucket.Overwrite(ctx, plain.object(), randomBody())
	})
	if plainErr == nil || bucket.Classify(plainErr) == bucket.Ambiguous {
		plain.remove()
	}
	switch {
	case bucket.IsDenied(plainErr):
		return fmt.Errorf("%w: %s", err, hintWrite)
	case plainErr != nil:
		return err
	case aboutHeaders:
		return errors.Join(s3err.ErrConditionsUnsupported, err)
	}
	return fmt.Errorf("%w: %s", err, hintRead) // If-Match needs the right to read
}

// badHeaderCodes are the error codes of an HTTP 400 that may mean that the store does not support
// If-Match or If-None-Match.
var badHeaderCodes = map[string]bool{
	"BadRequest": true, "InvalidArgument": true, "InvalidRequest": true,
	"NotImplemented": true, "UnsupportedArgument": true, "UnsupportedHeader": true,
}

package s3compat

import (
	"cmp"
	"context"
	"fmt"
	"mime"
	"path"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// Download lets a client without credentials read one value.
type Download struct {
	Info
	// URL serves the value to a plain GET. The client can verify the downloaded bytes against
	// Info.SHA256.
	URL string
}

// DownloadOptions set the response headers of a [Download]. A nil *DownloadOptions and the zero
// value mean the defaults.
type DownloadOptions struct {
	// ContentDisposition sets the Content-Disposition header, and must be printable ASCII. Empty
	// means an attachment whose file name is the key's last path element.
	ContentDisposition string
}

// PresignGet returns a [Download] for the current value of a key, or [fencedstore.ErrNotFound]. It
// needs no fence.
//
// The URL is valid for expires, which must be between a second and seven days. A URL that was
// signed with temporary credentials stops working when they expire.
//
// If the key is replaced or deleted, the URL serves the old value until GC removes it. GC waits at
// least Options.Grace.
//
// PresignGet may need to write. A small value has no object of its own for the URL to point to, so
// PresignGet uploads a copy, which lasts as long as the value. With Options.ReadOnly, it returns
// [ErrReadOnly] instead. To give every value its own object, set a negative Options.InlineLimit in
// the writers.
func (s *Store) PresignGet(ctx context.Context, resource, key string, expires time.Duration, opts *DownloadOptions) (Download, error) {
	opts = cmp.Or(opts, new(DownloadOptions))
	if err := pkg.CheckLength("ContentDisposition", opts.ContentDisposition); err != nil {
		return Download{}, err
	}
	if !printable(opts.ContentDisposition) {
		return Download{}, pkg.Invalid("ContentDisposition", "is not printable ASCII")
	}
	if err := validateExpires(expires); err != nil {
		return Download{}, err
	}
	fail := func(err error) error { return s.wrapError("presign", s.layout.Key(resource), fencedstore.Fence{}, err) }
	presigner, ok := s.opts.Presigner.(GetPresigner)
	if !ok {
		return Download{}, fail(ErrNoPresigner)
	}
	var d Download
	err := s.find(ctx, resource, key, func(key string, en *register.Entry) error {
		o, err := s.objectOf(ctx, resource, en)
		if err != nil {
			return err
		}
		disposition := cmp.Or(opts.ContentDisposition, mime.FormatMediaType("attachment", map[string]string{"filename": path.Base(key)}))
		url, err := s.bucket.PresignGet(ctx, presigner.PresignGetObject, o, disposition, expires)
		if err == nil {
			d = Download{Info: infoOf(key, en), URL: url}
		}
		return err
	})
	return d, fail(err)
}

// objectOf returns the S3 object that holds en's value, uploading one if the value is stored
// inline.
func (s *Store) objectOf(ctx context.Context, resource string, en *register.Entry) (bucket.Object, error) {
	writer := fencedstore.Fence{Resource: resource, ID: en.Fence}
	switch {
	case !en.Inline():
		return s.objects.Describe(writer, en.Data, en.Type), nil
	case s.opts.ReadOnly:
		return bucket.Object{}, fmt.Errorf("%w, and the value is inline: it has no object to sign", ErrReadOnly)
	}
	o := s.objects.Describe(writer, register.CopyName(en), en.Type)
	return o, s.objects.Put(ctx, o, en.Value)
}

package s3compat

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// ErrNoPresigner says that Options.Presigner is nil or, for a download, is not a [GetPresigner].
var ErrNoPresigner = errors.New("s3compat: no presigner in the options")

// Upload lets a client without credentials upload one value, which nobody can see until
// [Store.CommitUpload].
type Upload struct {
	// Method and URL, with Header, are the request to send, with the value as its body. Every
	// header has to be sent as it is. The request cannot overwrite its object, so it works only
	// once; see [Store.PresignPut].
	Method, URL string
	Header      http.Header
	// Name identifies the upload in [Store.CommitUpload].
	Name string
}

// PresignPut returns an [Upload] to f's resource. The client must start the upload before expires
// has elapsed. PresignPut may check f against a cached register, and so miss that f is stale;
// [Store.CommitUpload] always refuses a stale fence. PresignPut writes nothing. If the upload is
// never committed, a later holder's GC removes it.
//
// On a bucket with Object Lock, the client that uploads must add Content-MD5.
//
// Keep expires within the Options.Grace of every Store that runs GC. Otherwise the Upload can work
// a second time, after its value was committed, deleted and collected. CommitUpload would accept
// that second object, while a GC that is still running may remove it.
//
// An expires below a second or above seven days is a [fencedstore.ErrInvalidArgument]. A request
// that was signed with temporary credentials stops working when they expire.
func (s *Store) PresignPut(ctx context.Context, f fencedstore.Fence, expires time.Duration) (Upload, error) {
	const op = "presign"
	if err := s.checkWritable(ctx, f); err != nil {
		return Upload{}, s.wrapFenced(op, f, err)
	}
	if s.opts.Presigner == nil {
		return Upload{}, s.wrapFenced(op, f, ErrNoPresigner)
	}
	if err := validateExpires(expires); err != nil {
		return Upload{}, err
	}
	st, err := s.registers.Peek(ctx, f)
	if err != nil {
		return Upload{}, fencedstore.ReportWrite(ctx, s.wrapFenced(op, f, storekit.WithCause(ctx, err)))
	}
	name := register.DataName(f.ID, st.Seq())
	req, err := s.bucket.PresignPut(ctx, s.opts.Presigner.PresignPutObject, s.objects.Describe(f, name, ""), expires)
	if err != nil {
		return Upload{}, s.wrapFenced(op, f, err)
	}
	header := req.SignedHeader.Clone()
	header.Del("Host")
	return Upload{Method: req.Method, URL: req.URL, Header: header, Name: name}, nil
}

func validateExpires(expires time.Duration) error {
	if expires < time.Second {
		return pkg.Invalid("expires", fmt.Sprintf("is %v, less than a second", expires))
	}
	if expires > register.MaxLinkLife {
		return pkg.Invalid("expires", fmt.Sprintf("is %v, more than %v", expires, register.MaxLinkLife))
	}
	return nil
}

// UploadOptions describe an uploaded value. A nil *UploadOptions and the zero
// value mean the defaults.
type UploadOptions struct {
	// ContentType and Metadata are those of [PutOptions].
	ContentType string
	Metadata    map[string]string
	// SHA256 is the checksum that the value must have, 64 hexadecimal digits;
	// readers verify it. Empty means not known: readers verify the size.
	SHA256 string
}

func (o *UploadOptions) validate() error {
	sum, err := hex.DecodeString(o.SHA256)
	if err != nil || (len(sum) != sha256.Size && o.SHA256 != "") {
		return pkg.Invalid("SHA256", fmt.Sprintf("is not %d hexadecimal digits", 2*sha256.Size))
	}
	return (&PutOptions{ContentType: o.ContentType, Metadata: o.Metadata}).validate()
}

// CommitUpload sets a key of f's resource to what was uploaded under name. The name must come from
// [Store.PresignPut] with the same fence ID: a successor cannot commit an upload that an older
// holder presigned.
//
// The error is a [fencedstore.ErrNotFound] in these cases:
//   - Nothing was uploaded.
//   - The upload was already committed, and its key has since been replaced or deleted.
//   - Options.MaxVersion is 2, and more than 256 other objects were replaced or deleted while the
//     upload was uncommitted. Presign a new upload.
//
// Other errors are those of [Store.Update].
func (s *Store) CommitUpload(ctx context.Context, f fencedstore.Fence, key, name string, opts *UploadOptions) error {
	const op = "commit upload"
	opts = cmp.Or(opts, new(UploadOptions))
	if err := opts.validate(); err != nil {
		return err
	}
	if err := validateKey(key); err != nil {
		return s.wrapFenced(op, f, err)
	}
	return s.update(ctx, op, f, func(b *Batch) error {
		if register.DataFence(name) != f.ID {
			return pkg.Invalid("name", "is not an upload of this fence")
		}
		// Use Prepare to check that the upload exists, so that the check is repeated if the commit
		// retries on a newer register. Between two tries, another writer may have committed and
		// deleted the value, and GC may have removed its object.
		var head bucket.Info
		var headErr error
		b.write.Prepare = func(ctx context.Context) { head, headErr = s.headUpload(ctx, f, name) }
		b.write.Changes = append(b.write.Changes, func(ctx context.Context, d *register.Draft) error {
			if headErr != nil {
				return headErr
			}
			if doomed, err := d.Doomed(ctx, name, head.Modified); err != nil || doomed {
				return cmp.Or[error](err, &notFoundError{key: name})
			}
			d.Put(key, &register.Entry{
				Size: head.Size, SHA256: strings.ToLower(opts.SHA256), Type: opts.ContentType,
				Metadata: maps.Clone(opts.Metadata), Data: name, ETag: head.ETag,
			})
			return nil
		})
		return nil
	})
}

func (s *Store) headUpload(ctx context.Context, f fencedstore.Fence, name string) (bucket.Info, error) {
	head, err := s.bucket.Head(ctx, s.layout.Folder(f.Resource)+name)
	if bucket.IsAbsentHead(err) {
		return head, &notFoundError{key: name}
	}
	return head, storekit.WithCause(ctx, err)
}

package object

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// Describe returns the key, content type and metadata for an object written under f. name is
// relative to the resource's folder.
func (s *Store) Describe(f fencedstore.Fence, name, contentType string) bucket.Object {
	return bucket.Object{Key: s.layout.Folder(f.Resource) + name, ContentType: contentType, Metadata: register.Metadata(f.ID)}
}

// Put uploads body, retrying under the same name.
//
// Use it only for objects whose ETag does not matter, such as pages of the key index. A try that
// timed out can still reach the store after Put returns, and change the ETag.
func (s *Store) Put(ctx context.Context, o bucket.Object, body []byte) error {
	return s.bucket.RetryWithTimeout(ctx, int64(len(body)), func(ctx context.Context) error {
		return s.bucket.Overwrite(ctx, o, body)
	})
}

// newObject sets en.Data to a new, unique object name, and returns the object to upload. It
// remembers the name so that Close can delete the object.
func (u *Staging) newObject(key string, en *register.Entry) bucket.Object {
	en.Data = register.DataName(u.f.ID, u.seq+1)
	u.mu.Lock()
	defer u.mu.Unlock()
	u.names = append(u.names, en.Data)
	o := u.store.Describe(u.f, en.Data, en.Type)
	register.SetKeyHint(o.Metadata, key)
	return o
}

// putWhole uploads the value of en in one request.
func (u *Staging) putWhole(key string, en *register.Entry, buf []byte) error {
	var tried []string
	err := u.sendBuffer(u.background, buf, func(ctx context.Context, p bucket.Payload) (err error) {
		// Hash the value in parallel with the upload. p caches the hash, so it is computed only
		// once even if the request's signature needs it too.
		var hashing sync.WaitGroup
		defer hashing.Wait()
		hashing.Go(func() { en.SHA256 = p.SHA256() })
		// Use a new object name for each try, so that an earlier try cannot arrive late and
		// overwrite the object. On some stores, even identical bytes would invalidate en.ETag.
		en.ETag, err = u.store.bucket.Put(ctx, u.newObject(key, en), p)
		tried = append(tried, en.Data)
		return err
	})
	if err == nil {
		u.store.Discard(u.background, u.f.Resource, tried[:len(tried)-1])
	}
	return err
}

// putInParts stores the value of en with a multipart upload: firstPart, and then the rest of src in
// parts of the same size.
func (u *Staging) putInParts(ctx context.Context, key string, en *register.Entry, firstPart []byte, src *source) error {
	upload, err := u.store.bucket.CreateUpload(ctx, u.newObject(key, en))
	if err != nil {
		return err
	}
	sum := sha256.New()
	etags, err := u.sendParts(ctx, upload, firstPart, src, sum)
	if err == nil {
		en.Size = src.size
		en.SHA256 = hex.EncodeToString(sum.Sum(nil))
		en.ETag, err = u.store.bucket.CompleteUpload(ctx, upload, etags, en.Size)
	}
	if err != nil {
		u.failedUploads = append(u.failedUploads, upload)
	}
	return err
}

// PutParts sends body as the parts of an upload. It returns the parts' ETags and the total number
// of bytes.
func (s *Store) PutParts(ctx context.Context, upload bucket.Upload, body io.Reader, sizeHint int64) (etags []string, size int64, err error) {
	u := s.Stage(ctx, fencedstore.Fence{}, 0) // the fence only serves to name new objects, and upload already has a key
	defer u.Close(true)
	src := &source{r: body}
	firstPart, _, err := u.readFirstPart(Value{Body: body, SizeHint: sizeHint}, nil, src)
	if err != nil {
		return nil, 0, err
	}
	if len(firstPart) > 0 {
		etags, err = u.sendParts(ctx, upload, firstPart, src, io.Discard)
		return etags, src.size, err
	}
	etags = make([]string, 1)
	err = u.sendBuffer(ctx, firstPart, func(ctx context.Context, p bucket.Payload) (err error) {
		etags[0], err = s.bucket.PutPart(ctx, upload, 0, p)
		return err
	})
	// gofakes3 refuses an empty part, but completes an upload that has no parts.
	if status, _ := bucket.Status(err); status == http.StatusLengthRequired {
		return nil, 0, nil
	}
	return etags, 0, err
}

// sendParts uploads firstPart, and then the rest of src in parts of the same size. It returns the
// parts' ETags.
func (u *Staging) sendParts(ctx context.Context, upload bucket.Upload, firstPart []byte, src *source, sum io.Writer) ([]string, error) {
	var etags [bucket.MaxParts]string
	n, err := u.startParts(ctx, firstPart, src, sum, func(ctx context.Context, i int, p bucket.Payload) (err error) {
		etags[i], err = u.store.bucket.PutPart(ctx, upload, i, p)
		return err
	})
	err = cmp.Or(err, u.Wait())
	return slices.Clone(etags[:n]), err
}

// startParts reads and hashes the parts, and calls put for each part in the background. It returns
// the number of parts.
func (u *Staging) startParts(ctx context.Context, buf []byte, src *source, sum io.Writer, put func(context.Context, int, bucket.Payload) error) (n int, err error) {
	for size := len(buf); err == nil && len(buf) > 0; n++ {
		if n == bucket.MaxParts {
			return n, fmt.Errorf("%w: more than %d parts of %d bytes; give the call a Size, or raise Options.PartSize", register.ErrTooLarge, n, size)
		}
		index := n
		part := buf
		_, _ = sum.Write(part)
		err = u.running.Go(ctx, partWeight, func() error {
			return u.sendBuffer(ctx, part, func(ctx context.Context, p bucket.Payload) error { return put(ctx, index, p) })
		})
		buf = nil
		if err == nil && !src.end {
			buf, err = src.fill(u.buffers.get(size), size)
		}
	}
	return n, err
}

// sendBuffer retries a request that sends buf. The caller must not use buf again.
func (u *Staging) sendBuffer(ctx context.Context, buf []byte, try func(context.Context, bucket.Payload) error) error {
	p := bucket.NewPayload(buf)
	tries := 0
	err := u.store.bucket.RetryWithTimeout(ctx, int64(len(buf)), func(ctx context.Context) error {
		tries++
		return try(ctx, p)
	})
	if err == nil && tries == 1 { // after a failed try, the transport may still be reading buf
		u.buffers.put(buf)
	}
	return err
}

package s3compat

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/fenced-go/fenced/fencedstore"
)

// Collected is what a [Store.GC] has removed.
type Collected struct {
	// Objects and Bytes are data that nothing refers to.
	Objects int
	Bytes   int64
	// Uploads are multipart uploads that were begun and not completed.
	Uploads int
	// Waiting is garbage that is younger than the grace period, and data of the
	// collector's own tenure that a later tenure will collect: see [Store.GC].
	Waiting int
}

// GC removes data of f's resource that no key refers to, or can refer to any more: data
// whose last key was put anew or deleted, and uncommitted uploads of older fences. Both
// are kept for Options.Grace, for readers. Uncommitted uploads of f's own tenure stay,
// since one of its writers may be about to commit them.
//
// A register lists 256 objects that lost their last key. If more do so within Grace,
// those that do not fit look like uncommitted uploads: a later tenure collects them, once
// Grace has passed since the last of them was dropped, so not while the list keeps
// overflowing. Choose a shorter Grace for a resource that is written so often.
//
// Any holder may collect, at any time. When GC fails, the counts tell what it has
// removed nevertheless, and the next one goes on.
func (s *Store) GC(ctx context.Context, f fencedstore.Fence) (Collected, error) {
	const op = "gc"
	if err := s.writable(ctx, f); err != nil {
		return Collected{}, s.failed(op, f, err)
	}
	g := &collector{s: s, f: f, folder: s.folder(f.Resource), settled: map[string]bool{}}
	err := g.run(ctx)
	return g.got, fencedstore.ReportWrite(ctx, s.failed(op, f, err))
}

// collector is one GC.
type collector struct {
	s       *Store
	f       fencedstore.Fence
	folder  string
	limit   time.Time // what is younger stays
	env     *envelope
	used    map[string]bool // data that env refers to
	settled map[string]bool // dropped data by name: whether it is old enough
	removed []string        // dropped data that is gone
	got     Collected
}

func (g *collector) run(ctx context.Context) error {
	st, err := g.s.read(ctx, g.f.Resource)
	if err != nil {
		return withCause(ctx, err)
	}
	if st, err = g.s.ready(ctx, g.f, st); err != nil {
		return withCause(ctx, err)
	}
	g.limit = g.s.now().Add(-g.s.opts.Grace)
	g.env, g.used = st.env, st.env.references()
	for _, d := range g.env.Dropped {
		at := instant(d.At)
		g.settled[d.Data] = !at.IsZero() && at.Before(g.limit)
	}
	err = errors.Join(g.objects(ctx), g.uploads(ctx))
	return withCause(ctx, errors.Join(err, g.forget(ctx))) // what is gone is gone
}

var errSamePage = errors.New("s3compat: the store lists the same page again and again")

// objects removes the garbage among the data objects.
func (g *collector) objects(ctx context.Context) error {
	in := &s3.ListObjectsV2Input{Bucket: &g.s.bucket, Prefix: aws.String(g.folder + "d/")}
	listed := map[string]bool{}
	for {
		var page *s3.ListObjectsV2Output
		err := g.s.repeat(ctx, 0, func(ctx context.Context) (err error) {
			page, err = g.s.api.ListObjectsV2(ctx, in, g.s.tune, noRetries)
			return err
		})
		if err != nil {
			return err
		}
		for _, o := range page.Contents {
			name := strings.TrimPrefix(aws.ToString(o.Key), g.folder)
			if _, ok := g.settled[name]; ok {
				listed[name] = true
			}
			if err := g.object(ctx, name, o); err != nil {
				return err
			}
		}
		next := aws.ToString(page.NextContinuationToken)
		if !aws.ToBool(page.IsTruncated) || next == "" {
			break
		}
		if next == aws.ToString(in.ContinuationToken) {
			return errSamePage
		}
		in.ContinuationToken = page.NextContinuationToken
	}
	for name, old := range g.settled {
		if !old || listed[name] {
			continue
		}
		if err := g.s.deleteObject(ctx, g.folder+name); err != nil { // unless a GC did that could not finish
			return err
		}
		g.removed = append(g.removed, name)
	}
	return nil
}

func (g *collector) object(ctx context.Context, name string, o types.Object) error {
	old, dropped := g.settled[name]
	if !dropped {
		df := dataFence(name)
		if df == 0 || df > g.f.ID || g.used[name] {
			return nil
		}
		// Never referred to, or fallen off the list. Only data of older tenures can
		// certainly not be committed any more.
		if df == g.f.ID {
			if g.env.mayHaveLapsed(o.LastModified) {
				g.got.Waiting++
			}
			return nil
		}
		old = o.LastModified != nil && o.LastModified.Before(g.limit) && g.env.lapsedBefore(g.limit)
	}
	if !old {
		g.got.Waiting++
		return nil
	}
	if err := g.s.deleteObject(ctx, g.folder+name); err != nil {
		return err
	}
	g.got.Objects++
	g.got.Bytes += aws.ToInt64(o.Size)
	if dropped {
		g.removed = append(g.removed, name)
	}
	return nil
}

// uploads aborts what older tenures left half-uploaded.
func (g *collector) uploads(ctx context.Context) error {
	in := &s3.ListMultipartUploadsInput{Bucket: &g.s.bucket, Prefix: aws.String(g.folder + "d/")}
	for {
		var page *s3.ListMultipartUploadsOutput
		err := g.s.repeat(ctx, 0, func(ctx context.Context) (err error) {
			page, err = g.s.api.ListMultipartUploads(ctx, in, g.s.tune, noRetries)
			return err
		})
		if isAbsent(err) {
			return nil // what some stores say when there are none
		}
		if err != nil {
			return err
		}
		for _, u := range page.Uploads {
			if err := g.upload(ctx, u); err != nil {
				return err
			}
		}
		if !aws.ToBool(page.IsTruncated) || aws.ToString(page.NextKeyMarker) == "" {
			return nil
		}
		if aws.ToString(page.NextKeyMarker) == aws.ToString(in.KeyMarker) && aws.ToString(page.NextUploadIdMarker) == aws.ToString(in.UploadIdMarker) {
			return errSamePage
		}
		in.KeyMarker, in.UploadIdMarker = page.NextKeyMarker, page.NextUploadIdMarker
	}
}

func (g *collector) upload(ctx context.Context, u types.MultipartUpload) error {
	name, ok := strings.CutPrefix(aws.ToString(u.Key), g.folder)
	if df := dataFence(name); !ok || df == 0 || df >= g.f.ID {
		return nil
	}
	if u.Initiated == nil || !u.Initiated.Before(g.limit) {
		g.got.Waiting++
		return nil
	}
	if err := g.s.abortUpload(ctx, u.Key, u.UploadId); err != nil {
		return err
	}
	g.got.Uploads++
	return nil
}

// forget takes removed data off the register's list.
func (g *collector) forget(ctx context.Context) error {
	if len(g.removed) == 0 {
		return nil
	}
	removed := map[string]bool{}
	for _, name := range g.removed {
		removed[name] = true
	}
	return g.s.commit(ctx, "gc", g.f, []change{func(next *envelope) error {
		next.forget(removed)
		return nil
	}})
}

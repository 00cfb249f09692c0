package s3compat

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/parallel"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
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
// GC reads all pages of the resource. It also moves recent changes into them, so that a later
// GC removes replaced and deleted small values from the bucket.
//
// Under Options.MaxVersion 2 a register lists only 256 objects that lost their last key. If more
// do so, a later tenure collects the rest, once the list has not overflowed for Grace.
//
// Any holder may collect, at any time. When GC fails, the counts tell what it has
// removed nevertheless, and the next one goes on.
func (s *Store) GC(ctx context.Context, f fencedstore.Fence) (Collected, error) {
	const op = "gc"
	if err := s.writable(ctx, f); err != nil {
		return Collected{}, s.failed(op, f, err)
	}
	g := &collector{s: s, f: f, folder: s.folder(f.Resource)}
	err := g.run(ctx)
	return g.got, fencedstore.ReportWrite(ctx, s.failed(op, f, err))
}

// collector is one GC.
type collector struct {
	s      *Store
	f      fencedstore.Fence
	folder string
	limit  time.Time // what is younger stays
	sweep  *register.Sweep
	got    Collected
}

func (g *collector) run(ctx context.Context) error {
	compact := false
	err := g.s.view(ctx, g.f.Resource, func(st state) (err error) {
		if err := checkWrite(g.f, st.reg); err != nil {
			return err
		}
		v := g.s.viewOf(g.f.Resource, st)
		g.limit, compact = g.s.now().Add(-g.s.opts.Grace), v.CanCompact()
		g.sweep, err = v.NewSweep(ctx, g.limit)
		return err
	})
	if err != nil {
		return err
	}
	err = g.s.listObjects(ctx, &s3.ListObjectsV2Input{Prefix: aws.String(g.folder + "d/")}, func(page *s3.ListObjectsV2Output) error {
		return g.objects(ctx, page.Contents)
	})
	if err == nil && (compact || g.sweep.HasExpired()) {
		err = g.s.commit(ctx, "gc", g.f, []change{func(_ context.Context, d *register.Draft) error {
			d.Forget(g.sweep)
			d.Compact()
			return nil
		}})
	}
	return guard.WithCause(ctx, errors.Join(err, g.uploads(ctx)))
}

// objects removes the garbage among some data objects.
func (g *collector) objects(ctx context.Context, listed []types.Object) error {
	var garbage []types.Object
	for _, o := range listed {
		switch g.sweep.Judge(strings.TrimPrefix(aws.ToString(o.Key), g.folder), o.LastModified) {
		case register.Remove:
			garbage = append(garbage, o)
		case register.Wait:
			g.got.Waiting++
		case register.Keep:
		}
	}
	var mu sync.Mutex
	return parallel.Each(ctx, len(garbage), maxParallel, func(i int) error {
		if err := g.s.deleteObject(ctx, aws.ToString(garbage[i].Key)); err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		g.got.Objects++
		g.got.Bytes += aws.ToInt64(garbage[i].Size)
		return nil
	})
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
	if df := register.DataFence(name); !ok || df == 0 || df >= g.f.ID {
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

package s3compat

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/commit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/object"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/probe"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/publish"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// Store fences objects in one bucket. It caches the registers that it has claimed or written, which
// saves a read before each commit. A Store is safe for concurrent use, and concurrent writes to one
// resource share commits.
type Store struct {
	opts      Options
	layout    register.Layout
	report    Report
	now       func() time.Time // bucket.Clock.Now, unless a test replaces it
	bucket    *bucket.Bucket
	objects   *object.Store
	registers *commit.Registers
	publisher *publish.Publisher
}

var _ fencedstore.Claimer = (*Store)(nil)

// Open returns a Store on an existing bucket. First it sends about fifty requests for scratch
// objects, to test whether the store honors conditional writes; [Store.Report] has the results. If
// nothing can be fenced there, Open fails with [ErrConditionsIgnored], [ErrConditionsUnsupported]
// or [ErrStaleReads]. A bad argument is a [fencedstore.ErrInvalidArgument]. With Options.ReadOnly
// it sends one read, and writes nothing.
//
// Open a Store once per process, not per call. The caller keeps ownership of api.
func Open(ctx context.Context, api API, bucket string, opts *Options) (*Store, error) {
	s, err := newStore(api, bucket, opts)
	if err != nil {
		return nil, err
	}
	if err := pkg.CheckContext(ctx); err != nil {
		return nil, s.wrapError("open", "", fencedstore.Fence{}, err)
	}
	found, err := probe.Run(ctx, s.bucket, s.layout, s.opts.ReadOnly)
	if err != nil {
		return nil, s.wrapError("open", found.Key, fencedstore.Fence{}, storekit.WithCause(ctx, err))
	}
	s.report = newReport(s.bucket, found)
	return s, nil
}

func newStore(api API, name string, opts *Options) (*Store, error) {
	if storekit.IsNil(api) {
		return nil, pkg.Invalid("api", "is nil")
	}
	if name == "" {
		return nil, pkg.Invalid("bucket", "is empty")
	}
	full, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}
	s := &Store{opts: full, layout: register.Layout{Prefix: full.Prefix}}
	s.bucket = bucket.New(api, bucket.Config{
		Name: name, AttemptTimeout: full.AttemptTimeout, SettleTimeout: full.SettleTimeout, ACL: full.ACL,
		ServerSideEncryption: full.ServerSideEncryption, SSEKMSKeyID: full.SSEKMSKeyID, BucketKeyEnabled: full.BucketKeyEnabled,
	})
	s.now = s.bucket.Clock.Now
	s.objects = object.New(s.bucket, s.layout, full.PartSize)
	s.registers = commit.New(s.bucket, s.objects, commit.Config{
		Layout: s.layout, MaxVersion: full.MaxVersion, CacheSize: int64(full.CacheSize),
		Now:          func() time.Time { return s.now() },
		VersionError: func(version int) error { return &VersionError{Version: version} },
	})
	s.publisher = &publish.Publisher{
		Bucket: s.bucket, Objects: s.objects, Registers: s.registers, Layout: s.layout,
		Now: func() time.Time { return s.now() },
	}
	return s, nil
}

// Report is what [Open] found out about the store.
func (s *Store) Report() Report { return s.report }

// Claim implements [fencedstore.Claimer]. It reads the register and writes it again under f.
// Commits of older holders are conditional on an earlier version, so that none succeeds once Claim
// has returned. It does not wait for writes in flight. If older holders keep committing first,
// Claim asks them to pause, and tries again until it succeeds or ctx ends. After a thousand failed
// tries, it returns [ErrContended].
//
// Claim also ends each unfinished [Store.Publish] of the resource. It completes an upload that was
// committed, waits for its object, and aborts the other uploads of older holders. If that fails,
// the error is a [fencedstore.ErrUnknownOutcome], and the next claim goes on from there.
//
// Claim creates a missing register, unless this Store has seen it before: that is an
// [ErrRegisterGone].
func (s *Store) Claim(ctx context.Context, f fencedstore.Fence) error {
	if err := s.checkWritable(ctx, f); err != nil {
		return s.wrapFenced("claim", f, err)
	}
	unfinished, err := s.registers.Claim(ctx, f)
	if err == nil {
		err = s.publisher.FinishAll(ctx, f, unfinished)
	}
	return s.wrapFenced("claim", f, err)
}

// checkWritable is what every fenced call checks before it sends anything.
func (s *Store) checkWritable(ctx context.Context, f fencedstore.Fence) error {
	if err := f.Validate(); err != nil {
		return err
	}
	if s.opts.ReadOnly {
		return ErrReadOnly
	}
	return pkg.CheckContext(ctx)
}

package s3compat

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/lru"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// Store fences objects in one bucket. It remembers the registers that it has
// claimed or written, which saves a request each, and is safe for concurrent
// use by several goroutines. Concurrent writes to one resource share commits.
type Store struct {
	api     API
	bucket  string
	opts    Options
	report  *Report
	clock   clock
	now     func() time.Time // the clock's, but in tests
	foreign atomic.Bool      // an endpoint that is not AWS's own was called
	reached atomic.Bool      // the endpoint has answered
	// toldETags says that an answer to CompleteMultipartUpload was once seen to have the
	// object's real ETag.
	toldETags atomic.Bool
	pages     *lru.Cache[register.Ref, *register.Page]
	verified  *lru.Cache[objectVersion, struct{}] // data that was intact under a new ETag

	mu         sync.Mutex
	sessions   map[string]*session
	remembered int64            // size of what sessions remember
	seen       map[string]int64 // greatest version seen, by resource
}

var _ fencedstore.Claimer = (*Store)(nil)

// Open returns a Store on an existing bucket. First it tests in some forty requests, with
// scratch objects, whether the store honours conditional writes; [Store.Report] has the
// results. If nothing can be fenced there, Open fails with [ErrConditionsIgnored],
// [ErrConditionsUnsupported] or [ErrStaleReads]. A bad argument is an
// [fencedstore.ErrInvalidArgument]. With Options.ReadOnly it sends one read, and writes nothing.
//
// Open a Store once per process, not per call. api stays the caller's.
func Open(ctx context.Context, api API, bucket string, opts *Options) (*Store, error) {
	s, err := newStore(api, bucket, opts)
	if err != nil {
		return nil, err
	}
	if err := pkg.CheckContext(ctx); err != nil {
		return nil, s.fail("open", "", fencedstore.Fence{}, err)
	}
	if err := s.probe(ctx); err != nil {
		return nil, s.fail("open", s.report.Key, fencedstore.Fence{}, guard.WithCause(ctx, err))
	}
	return s, nil
}

func newStore(api API, bucket string, opts *Options) (*Store, error) {
	if guard.IsNil(api) {
		return nil, pkg.Invalid("api", "is nil")
	}
	if bucket == "" {
		return nil, pkg.Invalid("bucket", "is empty")
	}
	full, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}
	s := &Store{
		api: api, bucket: bucket, opts: full,
		report: &Report{Bucket: bucket}, sessions: map[string]*session{}, seen: map[string]int64{},
	}
	s.pages = lru.New[register.Ref, *register.Page](int64(full.CacheSize))
	s.verified = lru.New[objectVersion, struct{}](maxVerified)
	s.clock.began = time.Now()
	s.now = s.clock.now
	return s, nil
}

// Report is what [Open] found out about the store.
func (s *Store) Report() Report { return *s.report }

package s3compat

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/parallel"
)

// How long the clean-up after a failure may take: in all, and after the caller's context
// has ended.
const (
	cleanUpWithin = 10 * time.Second
	cleanUpAfter  = time.Second
)

// cleaningUp returns the context of such a clean-up, which outlives ctx a little.
func cleaningUp(ctx context.Context) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanUpWithin)
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(cleanUpAfter, cancel) })
	return longer, func() { stop(); cancel() }
}

// discard deletes data that certainly never becomes visible, and the parts of uploads
// that failed. What it cannot delete is left to GC.
func (s *Store) discard(ctx context.Context, resource string, names []string, broken ...*upload) {
	if len(names) == 0 {
		return
	}
	ctx, cancel := cleaningUp(ctx)
	defer cancel()
	for _, u := range broken {
		_ = s.abortUpload(ctx, &u.key, u.id)
	}
	_ = parallel.Each(ctx, len(names), maxParallel, func(i int) error {
		_ = s.deleteObject(ctx, s.folder(resource)+names[i])
		return nil
	})
}

package object

import (
	"context"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/parallel"
)

// Discard deletes the named objects, and aborts failedUploads. The caller must be sure that no
// commit refers to the objects, or ever will. Whatever Discard cannot delete is left to GC.
func (s *Store) Discard(ctx context.Context, resource string, names []string, failedUploads ...bucket.Upload) {
	if len(names) == 0 {
		return
	}
	ctx, cancel := bucket.CleanUpContext(ctx)
	defer cancel()
	for _, u := range failedUploads {
		_ = s.bucket.AbortUpload(ctx, u)
	}
	_ = parallel.Each(ctx, len(names), MaxParallel, func(i int) error {
		_ = s.bucket.Delete(ctx, s.layout.Folder(resource)+names[i])
		return nil
	})
}

package s3compat

import (
	"context"
	"slices"
	"strings"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/object"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/parallel"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// Resources returns the sorted names of all resources that begin with prefix and were ever claimed
// in this store. It lists the bucket, and then sends one request per resource, up to 16 in
// parallel.
func (s *Store) Resources(ctx context.Context, prefix string) ([]string, error) {
	names, err := s.resources(ctx, prefix)
	return names, s.wrapError("resources", s.layout.Root(), fencedstore.Fence{}, err)
}

func (s *Store) resources(ctx context.Context, prefix string) ([]string, error) {
	if err := pkg.CheckContext(ctx); err != nil {
		return nil, err
	}
	start := s.layout.Root()
	if !s.bucket.IsDirectory() { // an S3 directory bucket lists only prefixes that end in a slash
		start += register.SegmentPrefix(prefix)
	}
	names, err := s.bucket.ListFolders(ctx, start)
	if err == nil {
		err = parallel.Each(ctx, len(names), object.MaxParallel, func(i int) (err error) {
			names[i], err = s.registers.ResourceIn(ctx, names[i])
			return err
		})
	}
	if err != nil {
		return nil, storekit.WithCause(ctx, err)
	}
	names = slices.DeleteFunc(names, func(name string) bool { return name == "" || !strings.HasPrefix(name, prefix) })
	slices.Sort(names)
	return slices.Compact(names), nil
}

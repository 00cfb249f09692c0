package s3compat

import (
	"context"
	"errors"
	"slices"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/parallel"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

const (
	// maxParallel bounds the requests that one call has in flight.
	maxParallel = 16
	// maxParallelPages does so for pages, which are small and hold up a commit.
	maxParallelPages = 48
)

// pageLoader reads the pages of a resource through the Store's cache.
type pageLoader struct {
	s        *Store
	resource string
}

// Load implements [register.Loader].
func (l pageLoader) Load(ctx context.Context, refs []register.Ref) ([]*register.Page, error) {
	pages := make([]*register.Page, len(refs))
	var uncached []int
	for i, ref := range refs {
		var ok bool
		if pages[i], ok = l.s.pages.Get(ref); !ok {
			uncached = append(uncached, i)
		}
	}
	return pages, parallel.Each(ctx, len(uncached), maxParallelPages, func(n int) (err error) {
		i := uncached[n]
		pages[i], err = l.fetch(ctx, refs[i])
		return err
	})
}

func (l pageLoader) fetch(ctx context.Context, ref register.Ref) (page *register.Page, err error) {
	err = l.s.repeat(ctx, ref.Size, func(ctx context.Context) error {
		b, _, err := l.s.getObject(ctx, l.s.folder(l.resource)+ref.Data, ref.Size)
		if err == nil {
			page, err = register.DecodePage(ref, b)
		}
		return err
	})
	if err != nil {
		return nil, asMissing(ref.Data, err)
	}
	l.s.pages.Add(ref, page, ref.Size)
	return page, nil
}

// storePages uploads new pages. Readers know a page by its checksum, not its ETag, so a retry
// may use the same name.
func (s *Store) storePages(ctx context.Context, f fencedstore.Fence, pages []register.NewPage) error {
	return parallel.Each(ctx, len(pages), maxParallelPages, func(i int) error {
		p := pages[i]
		return s.repeat(ctx, p.Ref.Size, func(ctx context.Context) error {
			_, err := s.newUpload(f, p.Ref.Data, "").single(ctx, p.Body)
			return err
		})
	})
}

// missingError says that data or a page does not exist. It is an [ErrCorrupt], unless a later
// version of the register no longer refers to it.
type missingError struct {
	name string
	err  error
}

func (e *missingError) Error() string {
	return "s3compat: corrupt: " + e.name + " is missing: " + e.err.Error()
}

func (e *missingError) Unwrap() []error { return []error{ErrCorrupt, e.err} }

// asMissing is the error of reading the object name.
func asMissing(name string, err error) error {
	if isAbsent(err) {
		return &missingError{name, err}
	}
	return err
}

// missingObjects remembers what one call has missed.
type missingObjects []string

// mayBeReplaced reports whether err is about an object that may have been replaced and
// collected since the register was read. One that is missed twice was not.
func (m *missingObjects) mayBeReplaced(err error) bool {
	e, ok := errors.AsType[*missingError](err)
	if !ok || len(*m) == maxLosses || slices.Contains(*m, e.name) {
		return false
	}
	*m = append(*m, e.name)
	return true
}

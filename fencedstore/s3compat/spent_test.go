package s3compat_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

func TestFenceThatIsSpentDuringAnUpdateWritesNothing(t *testing.T) {
	t.Parallel()
	s := s3test.Open(t, s3test.NewFake(t), nil)
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, f)
	ctx := fencedstore.NewContext(t.Context(), f)
	err := s.Update(ctx, f, func(b *s3compat.Batch) error {
		err := b.Put(ctx, "k", strings.NewReader("v"), nil)
		_ = fencedstore.ReportWrite(ctx, &fencedstore.UnknownOutcomeError{Op: "write", Fence: f})
		return err
	})
	s3test.WantErr(t, "update", err, fencedstore.ErrUnknownOutcome)
	s3test.WantErr(t, "publish", s.Publish(ctx, f, "k", strings.NewReader("v"), nil), fencedstore.ErrUnknownOutcome)
	if _, err := s.Get(t.Context(), f.Resource, "k", nil); !errors.Is(err, fencedstore.ErrNotFound) {
		t.Errorf("got %v, want ErrNotFound", err)
	}
}

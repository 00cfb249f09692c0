package filestore_test

import (
	"errors"
	"io"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/filestore"
)

func TestFenceThatIsSpentDuringAStreamWritesNothing(t *testing.T) {
	t.Parallel()
	s, err := filestore.Open(t.TempDir(), nil)
	if err != nil {
		t.Fatal(err)
	}
	f := fencedstore.Fence{Resource: "r", ID: 1, Holder: "h"}
	ctx := fencedstore.NewContext(t.Context(), f)
	if err := s.Claim(ctx, f); err != nil {
		t.Fatal(err)
	}
	err = s.WriteStream(ctx, f, "k", func(io.Writer) error {
		_ = fencedstore.ReportWrite(ctx, &fencedstore.UnknownOutcomeError{Op: "write", Fence: f})
		return nil
	})
	for _, err := range []error{err, s.WriteFile(ctx, f, "k", nil), s.Remove(ctx, f, "k")} {
		if !errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Errorf("got %v, want an unknown outcome", err)
		}
	}
	if _, err := s.ReadFile(t.Context(), "k"); !errors.Is(err, fencedstore.ErrNotFound) {
		t.Errorf("got %v, want ErrNotFound", err)
	}
}

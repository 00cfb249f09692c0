package object

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// A connection error that wraps io.EOF must be returned as it is, not reported as a corrupt value.
func TestErrorThatWrapsTheEndIsNoEnd(t *testing.T) {
	t.Parallel()
	cut := fmt.Errorf("the connection was closed: %w", io.EOF)
	v := newVerifier(io.NopCloser(io.MultiReader(strings.NewReader("val"), iotest.ErrReader(cut))), 5, "")
	got, err := io.ReadAll(v)
	if string(got) != "val" || !errors.Is(err, cut) || errors.Is(err, register.ErrCorrupt) {
		t.Errorf("got %q and %v, want what came and the error of the body", got, err)
	}
}

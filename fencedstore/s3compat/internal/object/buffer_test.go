package object

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// A transport may go on reading a body after its request has failed.
func TestDataThatFailedOnceIsNotWrittenOver(t *testing.T) {
	t.Parallel()
	s, data := New(bucket.New(nil, bucket.Config{AttemptTimeout: time.Second}), register.Layout{}, 0), bytes.NewBufferString("part 1")
	var abandoned io.Reader
	err := s.retryUpload(t.Context(), data, func(_ context.Context, body []byte) error {
		if abandoned == nil {
			abandoned = bytes.NewReader(body)
			return errors.New("the connection is gone")
		}
		return nil
	})
	if err != nil || data.Len() != 0 {
		t.Errorf("got %v, %d bytes left, want none", err, data.Len())
	}
	data.WriteString("part 2")
	if got, err := io.ReadAll(abandoned); err != nil || string(got) != "part 1" {
		t.Errorf("the transport reads %q, %v, want part 1", got, err)
	}
}

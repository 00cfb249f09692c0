package object

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// An HTTP transport may keep reading a body after its request has failed, so that buffer must not
// be reused.
func TestDataThatFailedOnceIsNotWrittenOver(t *testing.T) {
	t.Parallel()
	u := New(bucket.New(nil, bucket.Config{AttemptTimeout: time.Minute}), register.Layout{}, 0).Stage(t.Context(), fencedstore.Fence{}, 0)
	defer u.Close(false)
	var abandoned []byte
	err := u.sendBuffer(t.Context(), []byte("part 1"), func(_ context.Context, p bucket.Payload) error {
		if abandoned == nil {
			abandoned = p.Bytes
			return errors.New("the connection is gone")
		}
		return nil
	})
	next := append(u.buffers.get(0), "part 2"...)
	if err != nil || string(abandoned) != "part 1" {
		t.Errorf("got %v; after %q the transport reads %q, want part 1", err, next, abandoned)
	}
}

package s3compat

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
)

// An upload that is slow and alive is not given up after the time of a small one.
func TestMoreDataHasMoreTime(t *testing.T) {
	t.Parallel()
	s := remembering(t)
	ends := func(size int64) (end time.Time) {
		err := s.repeat(t.Context(), size, func(ctx context.Context) error {
			end, _ = ctx.Deadline()
			return nil
		})
		if err != nil || end.IsZero() {
			t.Errorf("%d bytes: no deadline, %v", size, err)
		}
		return end
	}
	large := ends(100 * minRate)
	if small := ends(0); !large.After(small) {
		t.Errorf("the large one ends at %v, the small one, begun later, at %v", large, small)
	}
}

// ending is an API that notes how long it may take to end an upload.
type ending struct {
	API
	within time.Duration
}

func (e *ending) CompleteMultipartUpload(ctx context.Context, _ *s3.CompleteMultipartUploadInput, _ ...func(*s3.Options)) (*s3.CompleteMultipartUploadOutput, error) {
	end, _ := ctx.Deadline()
	e.within = time.Until(end)
	return nil, context.Canceled
}

// The request that ends it is small, whatever was uploaded.
func TestEndOfALargeUploadIsNotWaitedForForHours(t *testing.T) {
	t.Parallel()
	s := remembering(t)
	api := &ending{API: s.api}
	s.api = api
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	_, _ = (&upload{s: s}).complete(ctx, nil, 1<<40)
	if api.within <= 0 || api.within > 11*time.Minute {
		t.Errorf("one try may take %v", api.within)
	}
}

// A transport may go on reading a body after its request has failed.
func TestDataThatFailedOnceIsNotWrittenOver(t *testing.T) {
	t.Parallel()
	s, data := remembering(t), bytes.NewBufferString("part 1")
	var abandoned io.Reader
	err := s.transfer(t.Context(), data, func(_ context.Context, body []byte) error {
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

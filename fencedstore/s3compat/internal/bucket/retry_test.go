package bucket

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
)

var defaults = Config{Name: "b", AttemptTimeout: 10 * time.Second, SettleTimeout: 30 * time.Second}

func TestMoreDataHasMoreTime(t *testing.T) {
	t.Parallel()
	b := New(nil, defaults)
	ends := func(size int64) (end time.Time) {
		err := b.RetryWithTimeout(t.Context(), size, func(ctx context.Context) error {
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

// Stalled transfers may share one slow link, so their timeout depends on their total size.
// Transfers that finish quickly must not count toward that total.
func TestSilentTransfersEndAfterTheirCommonTime(t *testing.T) {
	t.Parallel()
	for _, silent := range []int64{1, 16} {
		synctest.Test(t, func(t *testing.T) {
			const size = 2 * minRate
			b, began := New(nil, defaults), time.Now()
			busy, stop := context.WithCancel(t.Context())
			var quick, stuck sync.WaitGroup
			for range 8 {
				quick.Go(func() {
					for busy.Err() == nil {
						_ = b.transfer(busy, size, func(context.Context) error { <-time.After(time.Second); return nil })
					}
				})
			}
			for range silent {
				stuck.Go(func() {
					err := b.transfer(t.Context(), size, func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
					took, want := time.Since(began), b.timeoutFor(silent*size)
					if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) || (took-want).Abs() > time.Second {
						t.Errorf("one of %d: got %v after %v, want a timeout after %v", silent, err, took, want)
					}
				})
			}
			stuck.Wait()
			stop()
			quick.Wait()
		})
	}
}

// Sixteen uploads hang on dead connections. The first timeout of each must depend only on its own
// size, so that it is retried soon.
func TestDeadConnectionsEndAfterTheirOwnTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const size = 4 * minRate
		b, began := New(nil, defaults), time.Now()
		var uploads sync.WaitGroup
		for range 16 {
			uploads.Go(func() {
				dead := true
				err := b.RetryWithTimeout(t.Context(), size, func(ctx context.Context) error {
					if dead {
						<-ctx.Done()
					}
					dead = false
					return ctx.Err()
				})
				if took := time.Since(began); err != nil || took > b.timeoutFor(size)+time.Second {
					t.Errorf("got %v after %v, want success after %v", err, took, b.timeoutFor(size))
				}
			})
		}
		uploads.Wait()
	})
}

// After a timeout, the kernel may still be sending the first try's bytes over the same link. A
// retry's timeout must therefore allow for twice the data.
func TestTriesAfterATimeoutHaveTimeForBothCopies(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const count, size = 16, 4 * minRate
		b := New(nil, defaults)
		var uploads sync.WaitGroup
		for range count {
			uploads.Go(func() {
				tries := 0
				err := b.RetryWithTimeout(t.Context(), size, func(ctx context.Context) error {
					tries++
					select {
					case <-time.After(2 * count * size / minRate * time.Second):
					case <-ctx.Done():
					}
					return ctx.Err()
				})
				if err != nil || tries != 2 {
					t.Errorf("got %v after %d tries, want success after 2", err, tries)
				}
			})
		}
		uploads.Wait()
	})
}

type ending struct {
	API
	within time.Duration
}

func (e *ending) CompleteMultipartUpload(ctx context.Context, _ *s3.CompleteMultipartUploadInput, _ ...func(*s3.Options)) (*s3.CompleteMultipartUploadOutput, error) {
	end, _ := ctx.Deadline()
	e.within = time.Until(end)
	return nil, context.Canceled
}

// CompleteMultipartUpload is a small request, so its timeout is capped even for a 1 TiB upload.
func TestEndOfALargeUploadIsNotWaitedForForHours(t *testing.T) {
	t.Parallel()
	api := &ending{API: s3.New(s3.Options{})}
	b := New(api, defaults)
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	_, _ = b.CompleteUpload(ctx, Upload{}, nil, 1<<40)
	if api.within <= 0 || api.within > 11*time.Minute {
		t.Errorf("one try may take %v", api.within)
	}
}

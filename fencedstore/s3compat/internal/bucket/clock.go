package bucket

import (
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws/middleware"
	smithy "github.com/aws/smithy-go/middleware"
)

// Clock estimates the S3 server's time from the Date header of responses. GC compares this time
// with the objects' timestamps, so a wrong local clock does not distort their ages.
type Clock struct {
	began time.Time

	mu          sync.Mutex
	offset      time.Duration // the store's time minus the local time
	driftAtSync time.Duration // currentDrift at the last observed response
}

// clockTolerance is the clock difference below which Clock makes no correction. A smaller
// difference may be measurement error: responses can be slow, and Date has only whole seconds.
const clockTolerance = time.Minute

func newClock() *Clock { return &Clock{began: time.Now()} }

// Now estimates the current time on the S3 server.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Now().Add(c.offset)
}

// Step simulates a jump of the local clock. It is for tests, which cannot set the real clock.
func (c *Clock) Step(by time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.driftAtSync -= by
}

// observe updates the clock's offset from a response's Date header. sent is the local time at which
// the request was sent.
func (c *Clock) observe(sent time.Time, answer smithy.Metadata) {
	// Ignore the response if it was so slow that its Date may be outdated, or if the local clock
	// jumped during the request.
	if took := time.Now().Round(0).Sub(sent.Round(0)); took.Abs() >= clockTolerance {
		return
	}
	// Use the response's Date header. The SDK also measures clock skew, but a client can turn that
	// off.
	storeTime, ok := middleware.GetServerTime(answer)
	offset := time.Until(storeTime)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.driftAtSync = c.currentDrift()
	switch {
	case !ok: // the response has no Date, so keep the old offset
	case offset.Abs() < clockTolerance:
		c.offset = 0
	default:
		c.offset = offset
	}
}

// currentDrift returns how far the local wall clock has diverged from the monotonic clock since the
// Clock was created. They diverge when the wall clock is set or the machine sleeps.
func (c *Clock) currentDrift() time.Duration {
	now := time.Now()
	return now.Round(0).Sub(c.began.Round(0)) - now.Sub(c.began)
}

// Stepped reports whether the local clock has jumped since the last observed response. If so, Now
// is unreliable until the next one.
func (c *Clock) Stepped() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return (c.currentDrift() - c.driftAtSync).Abs() >= clockTolerance
}

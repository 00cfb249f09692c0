package bucket

import (
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws/middleware"
	smithy "github.com/aws/smithy-go/middleware"
)

// Clock tells the time of the store, which also dates the objects. So the ages that GC
// compares are right even if the clocks of the holders are not.
type Clock struct {
	began time.Time

	mu          sync.Mutex
	offset      time.Duration // of this machine's
	driftAtSync time.Duration // when the store told that, see drifted
}

// clockTolerance is a difference that a slow answer may feign: answers tell whole seconds.
const clockTolerance = time.Minute

func newClock() *Clock { return &Clock{began: time.Now()} }

// Now is the time of the store.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Now().Add(c.offset)
}

// Step makes the Clock believe that the machine's was set since the store told the time. It is
// for tests, which cannot set the machine's.
func (c *Clock) Step(by time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.driftAtSync -= by
}

// observe learns the time from the answer to a request that was sent at the given instant, by
// this machine's clock. An answer that may have waited to be read changes nothing.
func (c *Clock) observe(sent time.Time, answer smithy.Metadata) {
	if took := time.Now().Round(0).Sub(sent.Round(0)); took.Abs() >= clockTolerance { // or the clock was set meanwhile
		return
	}
	storeTime, ok := middleware.GetServerTime(answer) // a client can turn the SDK's own measure of the skew off
	offset := time.Until(storeTime)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.driftAtSync = c.currentDrift()
	switch {
	case !ok: // it does not tell, and never will
	case offset.Abs() < clockTolerance:
		c.offset = 0
	default:
		c.offset = offset
	}
}

// currentDrift is how far this machine's clock has been set since the Clock began, or for how
// long the machine slept: both show as a difference to the monotonic clock.
func (c *Clock) currentDrift() time.Duration {
	now := time.Now()
	return now.Round(0).Sub(c.began.Round(0)) - now.Sub(c.began)
}

// Stepped reports whether the store has to be asked for the time again.
func (c *Clock) Stepped() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return (c.currentDrift() - c.driftAtSync).Abs() >= clockTolerance
}

package s3compat

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// Queued is how many writes wait for the next commit of a resource.
func Queued(s *Store, resource string) int { return s.registers.Queued(resource) }

// SetNow sets the clock of a Store.
func SetNow(s *Store, now func() time.Time) { s.now = now }

// StepClock makes a Store believe that the machine's clock was set since the store told the
// time.
func StepClock(s *Store, by time.Duration) { s.bucket.Clock.Step(by) }

// ReadRegister reads a register.
func ReadRegister(ctx context.Context, s *Store, resource string) (*register.Register, error) {
	st, err := s.registers.Read(ctx, resource)
	return st.Register, err
}

package s3compat

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

func Queued(s *Store, resource string) int { return s.registers.Queued(resource) }

func SetNow(s *Store, now func() time.Time) { s.now = now }

// StepClock simulates a jump of the local clock since s last learned the server's time.
func StepClock(s *Store, by time.Duration) { s.bucket.Clock.Step(by) }

func ReadRegister(ctx context.Context, s *Store, resource string) (*register.Register, error) {
	st, err := s.registers.Read(ctx, resource)
	return st.Register, err
}

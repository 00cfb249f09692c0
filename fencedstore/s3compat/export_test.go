package s3compat

import (
	"context"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// MaxHistory is how many writes a register remembers.
const MaxHistory = register.MaxHistory

// MaxSessions bounds the registers that a Store remembers.
const MaxSessions = maxSessions

// MaxDropped is how much dropped data a register lists.
const MaxDropped = register.MaxDropped

// MaxLosses bounds how often a claim or a commit may lose to others.
const MaxLosses = maxLosses

// CleanUpWithin bounds the removal of what has failed while somebody waits.
const CleanUpWithin = cleanUpWithin

// MaxTries bounds how often data is sent.
const MaxTries = maxTries

// MaxParallel bounds the requests that one call has in flight.
const MaxParallel = maxParallel

// Queued is how many writes wait for the next commit of a resource.
func Queued(s *Store, resource string) int {
	sess := s.enter(resource)
	defer s.leave(sess)
	return sess.queue.Waiting()
}

// SetNow sets the clock of a Store.
func SetNow(s *Store, now func() time.Time) { s.now = now }

// StepClock makes a Store believe that the machine's clock was set since the store told the
// time.
func StepClock(s *Store, by time.Duration) {
	s.clock.mu.Lock()
	defer s.clock.mu.Unlock()
	s.clock.drift -= by
}

// Tune does to the options of a call what a Store on a bucket does.
func Tune(bucket string, o *s3.Options) { (&Store{bucket: bucket}).tune(o) }

// Register is what tests look at in a register.
type Register struct {
	Fence, Seq int64
	Write      string
	Dropped    int
}

// ReadRegister reads a register.
func ReadRegister(ctx context.Context, s *Store, resource string) (Register, error) {
	st, err := s.read(ctx, resource)
	if err != nil || st.reg == nil {
		return Register{}, err
	}
	return Register{st.reg.Fence, st.reg.Seq, st.reg.Write, len(st.reg.Dropped)}, nil
}

// DecodeRegister decodes the bytes of a register, with its inline values.
func DecodeRegister(b []byte) (r Register, values map[string]string, err error) {
	e, err := register.Decode(b)
	if err != nil {
		return Register{}, nil, err
	}
	values = map[string]string{}
	for key, en := range e.Entries {
		if en != nil && en.Inline() {
			values[key] = string(en.Value)
		}
	}
	return Register{e.Fence, e.Seq, e.Write, len(e.Dropped)}, values, nil
}

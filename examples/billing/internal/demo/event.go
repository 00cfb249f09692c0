package demo

import (
	"errors"

	"github.com/fenced-go/fenced/fencedstore"
)

// kind says what a step is about.
type kind string

const (
	waiting     kind = "waiting"      // the worker waits for the lock
	acquired    kind = "acquired"     // the worker got the lock
	asked       kind = "asked"        // -mode once: checking whether the night is already billed
	began       kind = "began"        // -mode once: the billing transaction began
	takes       kind = "takes"        // -mode queue: the worker starts taking jobs
	stalled     kind = "stalled"      // between reading an account and writing its invoice
	finished    kind = "finished"     // nothing is left to bill
	refused     kind = "refused"      // the ledger refused a stale write
	fileRefused kind = "file refused" // the S3 store refused a stale write
	failed      kind = "failed"       // the run failed with any other error
	ended       kind = "ended"        // always a worker's last step
)

// step is what a worker reports. A field that does not apply is zero.
type step struct {
	Kind    kind
	Fence   int64 // the fence ID; with -mode queue, the job's attempt number
	Account int64
	Billed  int // accounts billed in this run
	Err     string
	Newest  int64 // the store's mark, if Err says that the fence is stale
}

func (s *step) setErr(err error) {
	s.Err = err.Error()
	if stale, ok := errors.AsType[*fencedstore.StaleError](err); ok {
		s.Newest = stale.Newest
	}
}

// event is a step, with the number of its worker.
type event struct {
	worker int
	step
}

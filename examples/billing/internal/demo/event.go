package demo

import (
	"errors"

	"github.com/fenced-go/fenced/fencedstore"
)

// kind says what a step is about.
type kind string

const (
	waiting     kind = "waiting"      // for the lock
	acquired    kind = "acquired"     // the lock
	asked       kind = "asked"        // whether the night is billed, with -mode once
	began       kind = "began"        // the transaction that bills it
	takes       kind = "takes"        // jobs, with -mode queue
	stalled     kind = "stalled"      // between reading an account and writing its invoice
	finished    kind = "finished"     // nothing is left to bill
	refused     kind = "refused"      // by the ledger
	fileRefused kind = "file refused" // by the bucket
	failed      kind = "failed"       // for any other reason
	ended       kind = "ended"        // always a worker's last step
)

// step is what a worker reports. A field that does not apply is zero.
type step struct {
	Kind    kind
	Fence   int64 // or the attempt at a job
	Account int64
	Billed  int // accounts, in this run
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

// Package completion decides what follows a request to complete the upload of an ordinary S3
// object. docs/internals/s3-layout.md has the same rows. s3compat and the model of its protocol call it.
package completion

// Answer is what the store has said to a completion.
type Answer int

// The answers.
const (
	Ended   Answer = iota // a success, or the upload is not open
	Busy                  // an error that may pass, or no answer
	Broken                // the store's own internal error, or a refusal that may pass
	Denied                // a refusal of this request
	Invalid               // a refusal that every completion of the upload gets
)

// Facts are what the caller knows after a completion.
type Facts struct {
	Answer       Answer
	Shown        bool // readers see the upload's object
	Forgotten    bool // the register no longer has the record
	Replaced     bool // an unfenced program has changed or deleted the previous object
	DeleteMarker bool // the condition has failed although the key is free
	Alone        bool // the caller is the writer, and no answer has left a completion running or told of one
	OutOfRetries bool
	WaitIsOver   bool // the record's time for waiting has passed
}

// Action is the caller's next step.
type Action int

// The actions.
const (
	Done          Action = iota // the object has shown, or never will
	Retry                       // send the completion again
	DropCondition               // send it again without its condition
	Withdraw                    // forbid further completions in the register, then abort the upload
	Leave                       // fail, and leave the upload to the next claim
	WaitForObject               // a completion may still run
)

// Next withdraws only an upload that no completion can be joining. Some stores destroy the object otherwise.
func Next(f Facts) Action {
	retryable := f.Answer == Busy || f.Answer == Broken
	// Ended is no failure, because versitygw does not list an upload while it joins the parts.
	failed := f.Answer == Broken || f.Answer == Denied
	switch {
	case f.Shown, f.Forgotten:
		return Done
	case f.DeleteMarker:
		return DropCondition
	case retryable && !f.OutOfRetries:
		return Retry
	case f.Answer == Invalid, f.Alone && failed:
		return Withdraw
	case f.Answer == Ended && (f.Replaced || f.WaitIsOver):
		return Done
	case f.Answer == Ended:
		return WaitForObject
	}
	return Leave
}

// Package completion decides what s3compat's Publish does after a completion, that is, a
// CompleteMultipartUpload request. s3compat and the model of its protocol share this code.
// docs/internals/s3-layout.md has the same rules as a table.
package completion

// Answer classifies the store's response to a request to complete an upload.
type Answer int

// The answers.
const (
	Ended   Answer = iota // the request succeeded, or the upload is no longer open
	Busy                  // no response, or a retryable error such as a rate limit
	Broken                // InternalError, or a refusal that may be temporary, such as a full disk
	Denied                // a non-retryable refusal, such as AccessDenied; another caller may still succeed
	Invalid               // no request can complete this upload, for example because a part is missing
)

// Facts are what the caller knows after a request to complete an upload.
type Facts struct {
	Answer        Answer
	Shown         bool // readers see the upload's object
	RecordRemoved bool // the register no longer has the record
	Replaced      bool // an unfenced program has changed or deleted the previous object
	DeleteMarker  bool // If-None-Match failed although the key has no object; versitygw counts a delete marker as one
	Alone         bool // the caller began the upload, and no response suggests that the store is still completing it
	OutOfRetries  bool
	WaitIsOver    bool // the caller need no longer wait for the object to appear
}

// Action is the caller's next step.
type Action int

// The actions.
const (
	Done          Action = iota // stop: the object has become visible, or never will
	Retry                       // send the completion again
	DropCondition               // send it again without its condition
	Withdraw                    // forbid further completions in the register, then abort the upload
	Leave                       // fail, and leave the upload to the next claim
	WaitForObject               // wait, because a completion may still be running
)

// Next returns the action that follows from f. It returns Withdraw only if no completion can be
// joining the parts, because an abort at that moment destroys the object on some stores.
func Next(f Facts) Action {
	retryable := f.Answer == Busy || f.Answer == Broken
	// Ended does not count as a failure: on versitygw, an upload also looks ended while its parts
	// are being joined.
	failed := f.Answer == Broken || f.Answer == Denied
	switch {
	case f.Shown, f.RecordRemoved:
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

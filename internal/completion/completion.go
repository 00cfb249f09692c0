// Package completion decides what s3compat's Publish does after a completion, that is, a
// CompleteMultipartUpload request. s3compat and the model of its protocol share this code.
// docs/internals/s3-layout.md has the same rules as a table.
package completion

// Answer classifies the store's response to a request to complete an upload.
type Answer int

// Only Busy and Broken are errors that [Next] treats as retryable.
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
	DeleteMarker  bool // If-None-Match failed on an absent key: the S3 gateway versitygw takes a delete marker for an object
	Alone         bool // aborting is safe: the caller began the upload, and none of its requests seems to be still running
	OutOfRetries  bool
	WaitIsOver    bool // the deadline for the object to appear has passed, or the store refused every request
}

// Action is the caller's next step.
type Action int

// Done and Leave are final. After any other action, the caller updates its Facts and calls [Next]
// again.
const (
	Done          Action = iota // stop: the object has become visible, or never will
	Retry                       // send the completion again
	DropCondition               // retry without If-None-Match
	Withdraw                    // forbid further completions in the register, then abort the upload
	Leave                       // fail, and leave the upload to the next claim
	WaitForObject               // wait, because a completion may still be running
)

// Next returns the action that follows from f. Withdraw leads to an abort of the upload, and on
// some stores an abort destroys an object that is being assembled. So Next returns Withdraw only if
// the store cannot be assembling the object.
func Next(f Facts) Action {
	retryable := f.Answer == Busy || f.Answer == Broken
	// Ended does not count as a failure: the S3 gateway versitygw also reports an upload as gone
	// while it is still assembling the object.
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

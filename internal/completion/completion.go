// Package completion decides what s3compat's Publish does after a CompleteMultipartUpload request.
// The protocol model in test/model uses this code too, so that it checks the real rules. A table in
// docs/internals/s3-layout.md lists them.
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
	Shown         bool // the uploaded object is now visible
	RecordRemoved bool // another caller has already finished or aborted this write
	Replaced      bool // an unfenced program has changed or deleted the previous object

	// DeleteMarker says that If-None-Match failed although the key has no object. The S3 gateway
	// versitygw 1.8 mistakes a delete marker for an object.
	DeleteMarker bool
	// Alone says that it is safe to abort the upload after a failure: the caller is the original
	// writer, and none of its requests seems to be still running in the store.
	Alone        bool
	OutOfRetries bool
	// WaitIsOver says that the object is no longer expected to appear: its deadline has passed, or
	// the store refused every request to create it.
	WaitIsOver bool
}

// Action is the caller's next step.
type Action int

// Done and Leave are final. After any other action, the caller updates its Facts and calls [Next]
// again.
const (
	Done          Action = iota // the uploaded object has become visible, or never will
	Retry                       // send CompleteMultipartUpload again
	DropCondition               // retry without If-None-Match
	Withdraw                    // record that nobody may complete the upload, then abort it
	Leave                       // fail, and leave the upload to the next claim
	WaitForObject               // wait, because the store may still be joining the uploaded parts
)

// Next decides what to do after a CompleteMultipartUpload request. On some stores, aborting an
// upload while its parts are being joined destroys the object. So Next chooses to abort (Withdraw)
// only if the responses indicate that no request is joining them.
func Next(f Facts) Action {
	retryable := f.Answer == Busy || f.Answer == Broken
	// Ended (the upload is gone) does not count as a failure. The S3 gateway versitygw reports an
	// upload as gone while it is still assembling the object.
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

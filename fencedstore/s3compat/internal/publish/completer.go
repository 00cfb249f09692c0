package publish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3err"
	"github.com/fenced-go/fenced/internal/completion"
	"github.com/fenced-go/fenced/internal/outlive"
)

// visibilityMargin is added to the deadline for an uploaded object to appear, to allow for clock
// skew. One process sets the deadline and another may check it, and each clock can be a minute off.
const visibilityMargin = 3 * time.Minute

// cephInProgress appears in Ceph's InternalError message if another request is already completing
// the upload. That request may be our own, duplicated by a load balancer.
const cephInProgress = "already in progress"

// completer retries CompleteMultipartUpload for an upload that has passed the fence check. It is
// done when the object is visible, or can no longer appear.
type completer struct {
	*Publisher
	target

	record *register.Record
	// maxWait limits the wait for the object to appear once the upload is no longer open. If it is
	// 0, only record.Until limits the wait.
	maxWait time.Duration

	facts          completion.Facts
	answer         error // the result of the last CompleteMultipartUpload request
	unconditional  bool  // omit If-None-Match, because that condition failed although the key has no object
	internalErrors int
	refusal        error // set if we gave up because the store refused every CompleteMultipartUpload
}

func (c *completer) run(ctx context.Context) error {
	var giveUpAt time.Time
	for i := 0; ; i++ {
		err := bucket.Pause(ctx, i)
		if err == nil {
			err = c.attempt(ctx)
		}
		if err != nil {
			return err
		}
		switch completion.Next(c.facts) {
		case completion.Done:
			return nil
		case completion.Leave, completion.Retry:
			return c.answer
		case completion.DropCondition:
			c.unconditional = true
		case completion.Withdraw:
			if c.onlyRefused() {
				c.refusal = explainRefusal(c.answer, c.facts.Replaced)
			}
			giveUpAt = time.Now()
			err = c.withdraw(ctx)
		case completion.WaitForObject:
			giveUpAt = cmp.Or(giveUpAt, time.Now().Add(c.maxWait))
			err = c.startWaiting(ctx)
			if c.maxWait > 0 && time.Now().After(giveUpAt) {
				err = cmp.Or(err, c.answer, errNotShown)
			}
		}
		if err != nil {
			return err
		}
	}
}

// giveUp abandons an upload that the store keeps refusing to complete. The original writer calls it
// after its ctx has ended.
//
// We cannot leave this job to the next holder. An abort can destroy the object if one of our
// CompleteMultipartUpload requests is still running, and only we have seen their responses.
func (c *completer) giveUp(ctx context.Context) {
	// Give up only if the failure looks permanent. Judge by the number of InternalError responses:
	//   - None: the store has refused outright, so give up.
	//   - MaxTries or more: the store is unlikely to recover, so give up.
	//   - Only a few: leave the upload for the next holder to complete.
	c.facts.OutOfRetries = c.internalErrors == 0 || c.internalErrors >= bucket.MaxTries
	if completion.Next(c.facts) != completion.Withdraw {
		return
	}
	ctx, cancel := bucket.CleanUpContext(ctx)
	defer cancel()
	if err := c.withdraw(ctx); err != nil {
		return
	}
	if !c.onlyRefused() {
		return
	}
	found, _ := c.Bucket.AbortIfOpen(ctx, c.upload())
	if found {
		// The abort succeeded, so remove the write's record. Otherwise the next claim would wait
		// minutes for an object that will never appear.
		_ = c.removeRecord(ctx, c.target, c.record)
	}
}

// onlyRefused reports whether the store has refused every request to complete the upload. Only the
// original writer has seen all the responses, so the result is false for anybody else.
func (c *completer) onlyRefused() bool {
	return c.facts.Alone && c.internalErrors == 0
}

func (c *completer) upload() bucket.Upload {
	return bucket.Upload{Key: c.key, ID: c.record.Upload}
}

// attempt tries to complete the upload, and retries temporary errors with backoff.
func (c *completer) attempt(ctx context.Context) error {
	// Retry only CompleteMultipartUpload's errors (c.answer). tryErr comes from other requests,
	// which have had their own retries.
	var tryErr error
	err := c.Bucket.Retry(ctx, func() error {
		tryErr = c.try(ctx)
		if tryErr == nil && completion.Next(c.facts) == completion.Retry {
			return c.answer
		}
		return nil
	})
	if outlive.Ended(ctx) != nil {
		return cmp.Or(tryErr, err)
	}
	c.facts.OutOfRetries = err != nil
	return tryErr
}

// try sends one CompleteMultipartUpload, or aborts the upload if it was given up. It then checks
// whether the object has appeared, and updates c.facts.
func (c *completer) try(ctx context.Context) error {
	var answer error
	if !c.record.Withdrawn {
		answer = c.complete(ctx)
	} else if err := c.abort(ctx); err != nil {
		return errors.Join(c.answer, err)
	}
	shown, err := c.Bucket.Published(ctx, c.key)
	c.facts.Shown = shown.Write == c.record.Write
	if err != nil || c.facts.Shown {
		return err
	}
	current, err := c.rereadRecord(ctx, c.target, c.record)
	if current == nil {
		c.facts.RecordRemoved = err == nil
		return err
	}
	replaced := c.isReplaced(ctx, shown)
	c.record = current
	c.facts = completion.Facts{
		Answer:       c.Bucket.ResolveAnswer(ctx, c.upload(), answer, replaced),
		Replaced:     replaced,
		DeleteMarker: current.Over == "" && !replaced && !c.unconditional && bucket.Classify(answer) == bucket.Lost,
		Alone:        c.facts.Alone && !current.Withdrawn,
		WaitIsOver:   c.isWaitOver(current),
	}
	return nil
}

// abort aborts an upload that nobody may complete anymore.
func (c *completer) abort(ctx context.Context) error {
	found, err := c.Bucket.AbortIfOpen(ctx, c.upload())
	if !found && c.facts.Answer != completion.Invalid {
		// Do not report that the write was refused: the upload is gone, so another request may be
		// completing it. For example, a load balancer sent our CompleteMultipartUpload twice, and
		// the store refused one copy but is executing the other.
		c.refusal = nil
	}
	return err
}

// isWaitOver reports whether to stop waiting for the object to appear: either the store refused
// every request to complete the upload, or the deadline has passed.
func (c *completer) isWaitOver(current *register.Record) bool {
	return c.refusal != nil || (!current.Until.IsZero() && c.Now().After(current.Until))
}

// complete sends one CompleteMultipartUpload request, and records the result.
func (c *completer) complete(ctx context.Context) error {
	sent := *c.record
	if c.unconditional {
		sent.Conditional = false
	}
	c.answer = c.Bucket.Complete(ctx, c.key, &sent)
	switch _, code := bucket.Status(c.answer); {
	case code == "InternalError" && !strings.Contains(c.answer.Error(), cephInProgress):
		c.internalErrors++
	case c.answer == nil, code == "NoSuchUpload", bucket.Classify(c.answer) == bucket.Ambiguous:
		// The store may still be assembling the object, and aborting the upload could destroy it.
		// Clear Alone, the flag that lets us abort after a failure.
		c.facts.Alone = false
	case bucket.IsTransient(c.answer), bucket.Classify(c.answer) == bucket.Refused:
		// The store rejected the request, temporarily or for good. Record that right away, so that
		// the upload can be aborted even if ctx ends now.
		c.facts.Answer = completion.Denied
	}
	return c.answer
}

// withAdvice adds a hint for operators to err, because an unfinished upload blocks new claims. The
// hint says either how to abort the upload, or how long claims will stay blocked.
func (c *completer) withAdvice(err error) error {
	switch {
	case err == nil, isFenceRefusal(err):
		return err
	case c.facts.Answer != completion.Ended && !c.record.Withdrawn:
		quote := strings.NewReplacer("'", `'\''`).Replace
		return fmt.Errorf("%w; if claims still fail after 15 minutes, run with your endpoint: aws s3api abort-multipart-upload --bucket='%s' --key='%s' --upload-id='%s'",
			err, quote(c.Bucket.Name), quote(c.key), quote(c.record.Upload))
	case c.record.Until.IsZero():
		return err
	}
	return fmt.Errorf("the upload has ended without its object, so claims wait for it until %s: %w", c.record.Until.Format(time.RFC3339), err)
}

// isReplaced reports whether another program has bypassed fencing, and written or deleted the key
// since our upload began.
func (c *completer) isReplaced(ctx context.Context, shown bucket.Shown) bool {
	if shown.ETag != "" || c.record.Over == "" {
		return shown.ETag != c.record.Over
	}
	_, _, err := c.Bucket.Get(ctx, c.key, 0) // confirm the deletion: the HEAD's 404 may have come from a proxy
	return bucket.IsAbsent(err)
}

// explainRefusal returns the error to report when the store refuses CompleteMultipartUpload. A
// failed If-Match or If-None-Match is blamed on another writer if the object was replaced, and
// otherwise on the store.
func explainRefusal(answer error, replaced bool) error {
	conditionFailed := bucket.Classify(answer) == bucket.Lost
	switch {
	case bucket.IsConflict(answer), conditionFailed && replaced:
		return errOtherWriter
	case !conditionFailed:
		return answer
	}
	return fmt.Errorf("%w: a condition fails although the object has not changed: %w", s3err.ErrConditionsUnsupported, answer)
}

// startWaiting handles an upload that is no longer open, but whose object has not appeared. The
// store may still be assembling the object, or the upload may have been aborted or lost in a crash.
// We cannot tell which, so startWaiting sets a deadline for the object to appear.
//
// The deadline is stored in the register, so that a retried claim does not restart the wait.
func (c *completer) startWaiting(ctx context.Context) error {
	if !c.record.Until.IsZero() {
		return nil
	}
	timed := *c.record
	timed.Until = c.Now().Add(visibilityMargin + c.Bucket.CompletionTimeout(timed.Size)).UTC()
	return c.updateRecord(ctx, &timed)
}

// withdraw marks the record as withdrawn, so that no successor completes the upload while it is
// being aborted.
func (c *completer) withdraw(ctx context.Context) error {
	withdrawn := *c.record
	withdrawn.Withdrawn = true
	return c.updateRecord(ctx, &withdrawn)
}

// updateRecord commits a new state of the record, unless the record was removed.
func (c *completer) updateRecord(ctx context.Context, r *register.Record) error {
	err := c.commit(ctx, c.target, func(d *register.Draft) error {
		if !d.Record(c.key).Is(r) {
			return nil
		}
		return d.SetRecord(c.key, r)
	})
	if err == nil {
		c.record = r
	}
	return unwrapUnknown(err)
}

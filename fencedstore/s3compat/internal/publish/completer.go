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
)

// visibilityMargin is how long an object may take to show after its upload has ended, beyond the time for
// joining its parts. It covers clocks that are each off by a minute.
const visibilityMargin = 3 * time.Minute

// cephInProgress is in the message of Ceph's InternalError while another request joins the parts. That
// request may be the writer's own, if a load balancer has sent it twice.
const cephInProgress = "already in progress"

// completer completes a committed upload until its object shows, or never will.
type completer struct {
	*Publisher
	target

	record  *register.Record
	maxWait time.Duration // unless 0, limits the wait for the object of an upload that has ended

	facts          completion.Facts
	answer         error // to the last completion
	unconditional  bool  // the store has refused a condition that holds
	internalErrors int
	refusal        error // why no completion has had an effect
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

// giveUp takes the writer's last step after ctx has ended. No claim may withdraw an upload that the
// store keeps refusing, so the writer must.
func (c *completer) giveUp(ctx context.Context) {
	// After only a few internal errors, the next claim will probably complete the upload.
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
		_ = c.removeRecord(ctx, c.target, c.record) // so that no claim waits for the object
	}
}

// onlyRefused reports whether the caller is the writer, and the store has refused each of its completions.
func (c *completer) onlyRefused() bool {
	return c.facts.Alone && c.internalErrors == 0
}

func (c *completer) upload() bucket.Upload {
	return bucket.Upload{Key: c.key, ID: c.record.Upload}
}

// attempt sends completions until the next action is not Retry.
func (c *completer) attempt(ctx context.Context) error {
	var tryErr error // of requests that were retried already
	err := c.Bucket.Retry(ctx, func() error {
		tryErr = c.try(ctx)
		if tryErr == nil && completion.Next(c.facts) == completion.Retry {
			return c.answer
		}
		return nil
	})
	if bucket.Ended(ctx) != nil {
		return cmp.Or(tryErr, err)
	}
	c.facts.OutOfRetries = err != nil
	return tryErr
}

// try sends one completion, or aborts a withdrawn upload, and gathers the facts.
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
		c.facts.Forgotten = err == nil
		return err
	}
	replaced := c.isReplaced(ctx, shown)
	c.record = current
	c.facts = completion.Facts{
		Answer:       c.Bucket.ReadAnswer(ctx, c.upload(), answer, replaced),
		Replaced:     replaced,
		DeleteMarker: current.Over == "" && !replaced && !c.unconditional && bucket.Classify(answer) == bucket.Lost,
		Alone:        c.facts.Alone && !current.Withdrawn,
		WaitIsOver:   c.isWaitOver(current),
	}
	return nil
}

// abort ends a withdrawn upload. If the upload has ended already, a refusal proves nothing: a load
// balancer may have repeated the completion, and the other copy may be joining the parts.
func (c *completer) abort(ctx context.Context) error {
	found, err := c.Bucket.AbortIfOpen(ctx, c.upload())
	if !found && c.facts.Answer != completion.Invalid {
		c.refusal = nil
	}
	return err
}

// isWaitOver reports whether no completion can still show the object of an upload that has ended.
func (c *completer) isWaitOver(current *register.Record) bool {
	return c.refusal != nil || (!current.Until.IsZero() && c.Now().After(current.Until))
}

// complete sends one completion, and notes whether it may still run.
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
		c.facts.Alone = false
	case bucket.IsTransient(c.answer), bucket.Classify(c.answer) == bucket.Refused:
		c.facts.Answer = completion.Denied // for giveUp, if ctx ends before the other facts are known
	}
	return c.answer
}

// withAdvice adds to an error how long claims will wait, or how an operator ends the upload.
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

// isReplaced reports whether a program that is not fenced has changed or deleted the previous object.
func (c *completer) isReplaced(ctx context.Context, shown bucket.Shown) bool {
	if shown.ETag != "" || c.record.Over == "" {
		return shown.ETag != c.record.Over
	}
	_, _, err := c.Bucket.Get(ctx, c.key, 0) // the 404 of a HEAD may be a proxy's
	return bucket.IsAbsent(err)
}

// explainRefusal gives a class to a completion whose condition has failed.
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

// startWaiting sets the time for which claims wait for the object of an upload that has ended. A
// completion that still runs looks the same as one that died, or as an abort. The time is in the
// register, so that claims with short deadlines add up.
func (c *completer) startWaiting(ctx context.Context) error {
	if !c.record.Until.IsZero() {
		return nil
	}
	timed := *c.record
	timed.Until = c.Now().Add(visibilityMargin + c.Bucket.JoinTime(timed.Size)).UTC()
	return c.updateRecord(ctx, &timed)
}

// withdraw marks the record before the abort, so that no successor completes the upload meanwhile.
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

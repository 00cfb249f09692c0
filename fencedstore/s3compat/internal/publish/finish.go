package publish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/object"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/parallel"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3err"
)

// patience is how long an object may take to show after its upload has ended, beyond the time for
// joining its parts. It covers clocks that are each off by a minute.
const patience = 3 * time.Minute

// FinishAll ends the writes that the claim of f has found in the register.
func (p *Publisher) FinishAll(ctx context.Context, f fencedstore.Fence, records map[string]*register.Record) error {
	keys := slices.Collect(maps.Keys(records))
	err := parallel.Each(ctx, len(keys), object.MaxParallel, func(i int) error {
		t, r := target{f, keys[i]}, records[keys[i]]
		switch {
		case r.Committed():
			return p.finish(ctx, t, r)
		case r.Fence == f.ID: // the claim is repeated, and its holder still uploads
			return nil
		}
		p.sweep(ctx, t, r)
		return p.remove(ctx, t, r)
	})
	if err == nil || isRefusal(err) {
		return err
	}
	return &fencedstore.UnknownOutcomeError{Op: "claim", Fence: f, Err: guard.WithCause(ctx, withoutEffect(err))}
}

// sweep tries to abort the uploads of a key, except that of r, which is not committed.
func (p *Publisher) sweep(ctx context.Context, t target, r *register.Record) {
	ids, _ := p.Bucket.UploadsOf(ctx, t.key)
	// While the register has r, no later write of the key has begun an upload.
	if current, _ := p.reread(ctx, t, r); current == nil {
		return
	}
	for _, id := range ids {
		if id != r.Upload {
			_ = p.Bucket.AbortUpload(ctx, bucket.Upload{Key: t.key, ID: id})
		}
	}
}

// finish ends the committed write of another call, and removes its record.
func (p *Publisher) finish(ctx context.Context, t target, r *register.Record) error {
	shown, err := p.Bucket.Published(ctx, t.key)
	if err == nil && shown.Write != r.Write {
		err = (&completion{Publisher: p, target: t, record: r}).run(ctx)
	}
	if err == nil {
		err = p.remove(ctx, t, r)
	}
	if err != nil && !isRefusal(err) {
		return fmt.Errorf("finishing the upload %q of the key %q: %w", r.Upload, t.key, withoutEffect(err))
	}
	return err
}

// completion completes a committed upload until its object shows, or never will.
type completion struct {
	*Publisher
	target

	record  *register.Record
	untried bool // no completion of the upload can have had an effect yet
	// maxWait, unless 0, limits the wait for the object of an upload that has ended.
	maxWait time.Duration

	abortedFor    error // the answer with which its completions kept failing
	unconditional bool  // the store has refused a condition that holds

	shown   bool  // the object was seen
	refusal error // why the only completion had no effect
}

// progress is what a completion has achieved.
type progress int

const (
	stillOpen progress = iota // the upload is open, and worth another try
	changed                   // the next completion will go differently
	awaited                   // it has ended, and its object may yet show
	settled                   // its object has shown, or never will
)

func (c *completion) run(ctx context.Context) error {
	var giveUpAt time.Time
	for i := 0; ; i++ {
		if err := bucket.Pause(ctx, i); err != nil {
			return c.waiting(err)
		}
		got, err := c.attempt(ctx)
		switch {
		case err != nil || got == settled:
			return c.waiting(err)
		case got != awaited || c.maxWait == 0:
		case giveUpAt.IsZero():
			giveUpAt = time.Now().Add(c.maxWait)
		case time.Now().After(giveUpAt):
			return c.waiting(cmp.Or(c.abortedFor, errNotShown))
		}
	}
}

// attempt sends completions until one ends the upload, or retries are used up. If only the completions
// have failed by then, it aborts the upload, which would otherwise block all claims.
func (c *completion) attempt(ctx context.Context) (got progress, _ error) {
	var failed error // of requests that were retried already
	err := c.Bucket.Retry(ctx, func() error {
		record := *c.record
		record.Conditional = record.Conditional && !c.unconditional
		answer := c.Bucket.Complete(ctx, c.key, &record)
		got, failed = c.judge(ctx, answer)
		if failed == nil && got == stillOpen {
			return answer
		}
		return nil
	})
	if err == nil || c.abortedFor != nil || bucket.Ended(ctx) != nil || bucket.Classify(err) != bucket.Ambiguous {
		return got, cmp.Or(failed, err)
	}
	if abortErr := c.Bucket.AbortUpload(ctx, bucket.Upload{Key: c.key, ID: c.record.Upload}); abortErr != nil {
		return got, errors.Join(err, abortErr)
	}
	c.abortedFor = err
	return changed, nil
}

// waiting adds to an error for how long claims will wait.
func (c *completion) waiting(err error) error {
	if err == nil || isRefusal(err) || c.record.Until.IsZero() {
		return err
	}
	return fmt.Errorf("the upload has ended without its object, so claims wait for it until %s: %w", c.record.Until.Format(time.RFC3339), err)
}

// judge follows a completion. It goes by what readers see, and only then by the answer.
func (c *completion) judge(ctx context.Context, answer error) (progress, error) {
	only := c.untried
	c.untried = only && bucket.Classify(answer) == bucket.Again
	shown, err := c.Bucket.Published(ctx, c.key)
	c.shown = shown.Write == c.record.Write
	if err != nil || c.shown {
		return settled, err
	}
	current, err := c.reread(ctx, c.target, c.record)
	if current == nil {
		return settled, err
	}
	c.record = current
	replaced := c.isReplaced(ctx, shown)
	upload := bucket.Upload{Key: c.key, ID: current.Upload}
	keyIsFree := current.Over == "" && !replaced
	switch {
	case keyIsFree && !c.unconditional && bucket.Classify(answer) == bucket.Lost: // versitygw, over a delete marker
		c.unconditional, c.untried = true, only
		return changed, nil
	case bucket.RefusesUpload(answer), replaced && bucket.IsConflict(answer):
		if err := c.Bucket.AbortUpload(ctx, upload); err != nil {
			return stillOpen, errors.Join(answer, err)
		}
		if only {
			c.refusal = explainRefusal(answer, replaced)
			return settled, nil
		}
	case bucket.Retryable(answer) && !c.Bucket.IsUnlisted(ctx, upload): // Ceph answers 500 for one that is gone
		return stillOpen, nil
	}
	if replaced || (!current.Until.IsZero() && c.Now().After(current.Until)) {
		return settled, nil
	}
	return awaited, c.startWaiting(ctx)
}

// isReplaced reports whether a program that is not fenced has changed or deleted the previous object.
func (c *completion) isReplaced(ctx context.Context, shown bucket.Shown) bool {
	if shown.ETag != "" || c.record.Over == "" {
		return shown.ETag != c.record.Over
	}
	_, _, err := c.Bucket.Get(ctx, c.key, 0) // the 404 of a HEAD may be a proxy's
	return bucket.IsAbsent(err)
}

// explainRefusal gives a class to a completion whose condition has failed.
func explainRefusal(answer error, replaced bool) error {
	switch {
	case bucket.Classify(answer) != bucket.Lost:
		return answer
	case replaced:
		return errOtherWriter
	}
	return fmt.Errorf("%w: a condition fails although the object has not changed: %w", s3err.ErrConditionsUnsupported, answer)
}

// startWaiting sets the time for which claims wait for the object of an upload that has ended. A
// completion that still runs looks the same as one that died, or as an abort. The time is in the
// register, so that claims with short deadlines add up.
func (c *completion) startWaiting(ctx context.Context) error {
	if !c.record.Until.IsZero() {
		return nil
	}
	timed := *c.record
	timed.Until = c.Now().Add(patience + c.Bucket.JoinTime(timed.Size)).UTC()
	return c.commit(ctx, c.target, func(d *register.Draft) error {
		if !d.Record(c.key).Is(&timed) {
			return nil
		}
		return d.SetRecord(c.key, &timed)
	})
}

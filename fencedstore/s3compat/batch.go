package s3compat

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// errBatchDone is what a Batch says outside its Update.
var errBatchDone = errors.New("s3compat: the batch has ended")

// Batch collects the changes of one [Store.Update]. It belongs to one
// goroutine and to the function that it was given to.
type Batch struct {
	s       *Store
	f       fencedstore.Fence
	env     *envelope // as it was when the batch began
	room    int64     // for inline values
	changes []change
	staged  []string  // names of data that was uploaded
	broken  []*upload // those that were begun and not completed
	err     error     // a misuse: the batch cannot be committed
	done    bool
}

// Update changes several keys of a resource in one step: when fn returns nil,
// all changes it made to b become visible at once; when it returns an error or
// panics, none does. fn runs once. The fence is checked before fn runs and, what
// counts, in the step itself.
//
// Errors are those of [fencedstore.Store] Write, with an *[Error] around them.
// When another writer of the same tenure changes the resource meanwhile, the
// changes are applied on top of it.
func (s *Store) Update(ctx context.Context, f fencedstore.Fence, fn func(b *Batch) error) error {
	if fn == nil {
		return invalid("fn", "is nil")
	}
	return s.update(ctx, "update", f, fn)
}

func (s *Store) update(ctx context.Context, op string, f fencedstore.Fence, fn func(b *Batch) error) error {
	if err := s.writable(ctx, f); err != nil {
		return s.failed(op, f, err)
	}
	st, err := s.peek(ctx, f)
	if err != nil {
		return fencedstore.ReportWrite(ctx, s.failed(op, f, withCause(ctx, err)))
	}
	b := &Batch{s: s, f: f, env: st.env, room: inlineTotal - st.env.inlineSize()}
	settled := true // nothing was sent that would refer to what is staged
	defer func() {
		b.done = true
		if settled {
			s.discard(ctx, f.Resource, b.staged, b.broken...)
		}
	}()
	if err := b.failed(fn(b)); err != nil {
		return s.failed(op, f, err)
	}
	settled = false // if a hook of the client panics, the commit may have taken effect
	err = s.commit(ctx, op, f, b.changes)
	settled = err != nil && !errors.Is(err, fencedstore.ErrUnknownOutcome)
	return fencedstore.ReportWrite(ctx, s.failed(op, f, err))
}

// failed is why the batch cannot be committed: err, which its function has
// returned, and a misuse that the function has kept to itself.
func (b *Batch) failed(err error) error {
	if b.err == nil || errors.Is(err, b.err) {
		return err
	}
	return errors.Join(err, b.err)
}

// usable refuses a misuse now and, should fn ignore it, at the end.
func (b *Batch) usable(keys ...string) error {
	if b.done {
		return errBatchDone
	}
	for _, key := range keys {
		if err := validateKey(key); err != nil {
			b.err = err
			return err
		}
	}
	return nil
}

// Put sets key to what body holds, read to its end now. Large values are
// uploaded now and become visible with the batch. Errors of body are returned
// as they are; a nil body is an [fencedstore.ErrInvalidArgument].
func (b *Batch) Put(ctx context.Context, key string, body io.Reader, opts *PutOptions) error {
	if err := b.usable(key); err != nil {
		return err
	}
	en, err := b.stage(ctx, body, opts)
	if err != nil {
		b.err = err
		return err
	}
	b.changes = append(b.changes, func(next *envelope) error {
		entry := *en
		entry.At = next.At
		next.set(key, &entry)
		return nil
	})
	return nil
}

// Delete removes key. An absent key is no error.
func (b *Batch) Delete(key string) error {
	if err := b.usable(key); err != nil {
		return err
	}
	b.changes = append(b.changes, func(next *envelope) error {
		next.set(key, nil)
		return nil
	})
	return nil
}

// Clear removes every key, those that the batch has put before included.
func (b *Batch) Clear() error {
	if err := b.usable(); err != nil {
		return err
	}
	b.changes = append(b.changes, func(next *envelope) error {
		for key := range next.Entries {
			next.set(key, nil)
		}
		return nil
	})
	return nil
}

// Copy copies a value from one key of the resource to another when the batch is
// committed. No data is moved. If the key from is absent then, the whole batch fails with
// [fencedstore.ErrNotFound].
func (b *Batch) Copy(from, to string) error {
	if err := b.usable(from, to); err != nil {
		return err
	}
	b.changes = append(b.changes, func(next *envelope) error {
		source := next.Entries[from]
		if source == nil {
			return fencedstore.ErrNotFound
		}
		en := *source
		en.Fence, en.At = b.f.ID, next.At
		next.set(to, &en)
		return nil
	})
	return nil
}

// How long the clean-up after a failure may take: in all, and after the caller's context
// has ended.
const (
	cleanUpWithin = 10 * time.Second
	cleanUpAfter  = time.Second
)

// cleaningUp returns the context of such a clean-up, which outlives ctx a little.
func cleaningUp(ctx context.Context) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanUpWithin)
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(cleanUpAfter, cancel) })
	return longer, func() { stop(); cancel() }
}

// discard deletes data that certainly never becomes visible, and the parts of uploads
// that failed. What it cannot delete is left to GC.
func (s *Store) discard(ctx context.Context, resource string, names []string, broken ...*upload) {
	if len(names) == 0 {
		return
	}
	ctx, cancel := cleaningUp(ctx)
	defer cancel()
	for _, u := range broken {
		_ = s.abortUpload(ctx, &u.key, u.id)
	}
	for _, name := range names {
		_ = s.deleteObject(ctx, s.folder(resource)+name)
	}
}

package commit

import (
	"context"
	"errors"
	"fmt"

	"github.com/fenced-go/fenced/fencedstore/internal/guard"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3err"
)

// State is a register as it was read or written.
type State struct {
	Register *register.Register // nil: there is none
	etag     string             // without quotes
}

// Seq is the version, 0 when there is no register.
func (st State) Seq() int64 {
	if st.Register == nil {
		return 0
	}
	return st.Register.Seq
}

// Read gets the register of a resource. It reads again after a failure that may pass, and
// when what it got is torn or older than the newest version seen.
func (r *Registers) Read(ctx context.Context, resource string) (State, error) {
	floor := r.sessions.newest(resource)
	var st State
	err := r.bucket.RetryWithTimeout(ctx, 0, func(ctx context.Context) (err error) {
		if st, err = r.readOnce(ctx, resource); err == nil && st.Seq() < floor {
			err = fmt.Errorf("%w: version %d was seen, now it has %d", s3err.ErrRegisterGone, floor, st.Seq())
		}
		return err
	})
	if err != nil {
		return State{}, err
	}
	r.sessions.saw(resource, st.Seq())
	return st, nil
}

func (r *Registers) readOnce(ctx context.Context, resource string) (State, error) {
	st, err := r.readKey(ctx, r.cfg.Layout.Key(resource))
	if st.Register != nil && st.Register.Resource != register.Escape(resource) {
		return State{}, register.Corrupt("it belongs to another resource")
	}
	return st, err
}

// readKey gets the register at key with one request.
func (r *Registers) readKey(ctx context.Context, key string) (State, error) {
	b, info, err := r.bucket.Get(ctx, key, register.MaxSize)
	if bucket.IsAbsent(err) {
		return State{}, nil
	}
	if err != nil {
		return State{}, err
	}
	reg, err := register.Decode(b)
	if later, ok := errors.AsType[*register.VersionError](err); ok {
		return State{}, r.cfg.VersionError(later.Version)
	}
	if err != nil {
		return State{}, err
	}
	etag, err := bucket.StrongETag(info.ETag)
	if err != nil {
		return State{}, err
	}
	if written := info.Metadata[register.MetaWrite]; written != "" && written != reg.Write {
		return State{}, register.Corrupt("its headers are those of another version")
	}
	return State{Register: reg, etag: etag}, nil
}

// View calls fn with the current register, and again if fn misses an object that may have been
// replaced since.
func (r *Registers) View(ctx context.Context, resource string, fn func(State) error) error {
	var missing missingObjects
	for {
		st, err := r.Read(ctx, resource)
		if err == nil {
			err = fn(st)
		}
		if !missing.mayBeReplaced(err) {
			return guard.WithCause(ctx, err)
		}
	}
}

// ResourceIn returns the resource that is kept in a folder. It is empty for other folders, such
// as that of a longer prefix.
func (r *Registers) ResourceIn(ctx context.Context, folder string) (string, error) {
	if name, ok := r.cfg.Layout.Resource(folder); ok {
		_, err := r.bucket.Head(ctx, folder+register.Name)
		if bucket.IsAbsentHead(err) {
			return "", nil
		}
		return name, err
	}
	var st State // a long name is cut in the folder's, and whole in the register
	err := r.bucket.RetryWithTimeout(ctx, 0, func(ctx context.Context) (err error) {
		st, err = r.readKey(ctx, folder+register.Name)
		return err
	})
	if st.Register == nil {
		return "", err
	}
	name, _ := register.Unescape(st.Register.Resource)
	return name, nil
}

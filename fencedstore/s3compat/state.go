package s3compat

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// state is a register as it was read or written.
type state struct {
	reg  *register.Register // nil: there is none
	etag string             // without quotes
}

// seq is the version, 0 when there is no register.
func (st state) seq() int64 {
	if st.reg == nil {
		return 0
	}
	return st.reg.Seq
}

// read gets the register of a resource. It reads again after a failure that may pass, and
// when what it got is torn or older than what this Store has seen of it.
func (s *Store) read(ctx context.Context, resource string) (state, error) {
	floor := s.newest(resource)
	var st state
	err := s.repeat(ctx, 0, func(ctx context.Context) (err error) {
		if st, err = s.readOnce(ctx, resource); err == nil && st.seq() < floor {
			err = fmt.Errorf("%w: version %d was seen, now it has %d", ErrRegisterGone, floor, st.seq())
		}
		return err
	})
	if err != nil {
		return state{}, err
	}
	s.saw(resource, st.seq())
	return st, nil
}

func (s *Store) readOnce(ctx context.Context, resource string) (state, error) {
	st, err := s.readKey(ctx, s.registerKey(resource))
	if st.reg != nil && st.reg.Resource != register.Escape(resource) {
		return state{}, corrupt("it belongs to another resource")
	}
	return st, err
}

// readKey gets the register at key with one request.
func (s *Store) readKey(ctx context.Context, key string) (state, error) {
	b, out, err := s.getObject(ctx, key, MaxRegister)
	if isAbsent(err) {
		return state{}, nil
	}
	if err != nil {
		return state{}, err
	}
	reg, err := register.Decode(b)
	if later, ok := errors.AsType[*register.VersionError](err); ok {
		return state{}, &VersionError{Version: later.Version}
	}
	if err != nil {
		return state{}, err
	}
	etag, err := strong(out.ETag)
	if err != nil {
		return state{}, err
	}
	if written := out.Metadata[metaWrite]; written != "" && written != reg.Write {
		return state{}, corrupt("its headers are those of another version")
	}
	return state{reg: reg, etag: etag}, nil
}

// metaFence and metaWrite are metadata that mirror what the bytes say, for
// people and to detect torn reads. The bytes decide.
const (
	metaFence = "fence-id"
	metaWrite = "write-id"
)

// put sends one conditional write of a register: over base, or where nothing is. The SDK
// must not repeat it: the effect of the first write would make the store refuse the
// second, which would hide the success.
func (s *Store) put(ctx context.Context, key string, base state, reg *register.Register, body []byte) (etag string, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.opts.AttemptTimeout)
	defer cancel()
	in := s.newPut(key, map[string]string{metaFence: strconv.FormatInt(reg.Fence, 10), metaWrite: reg.Write}, body)
	in.ContentType = aws.String("application/octet-stream")
	return s.putIf(ctx, in, base.etag)
}

// putIf writes an object over the version with etag, or where nothing is when
// etag is empty.
func (s *Store) putIf(ctx context.Context, in *s3.PutObjectInput, etag string) (string, error) {
	if etag == "" {
		in.IfNoneMatch = aws.String("*")
	} else {
		in.IfMatch = aws.String(s.quote(etag))
	}
	call, sent := new(sending), time.Now()
	out, err := s.api.PutObject(ctx, in, s.tune, noRetries, call.watch)
	if err != nil {
		return "", call.failed(err)
	}
	s.clock.hear(sent, out.ResultMetadata)
	return strong(out.ETag)
}

package probe

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3err"
	"github.com/fenced-go/fenced/internal/panics"
)

const (
	// slowSize is the body size of the write that checkHalfSent stalls halfway. A small body could
	// sit in buffers without reaching the store.
	slowSize = 256 << 10
	// minHold is how long a stalled write waits for a second write to finish, before adjusting for
	// latency and AttemptTimeout. Without a timeout the test would deadlock on MinIO, where the
	// second write waits for the first.
	minHold = 500 * time.Millisecond
)

// checkHalfSent sends half of a conditional write, replaces the object with a second write, and
// then sends the rest. A store that checks the condition only when a write begins would wrongly
// accept both.
func (p *prober) checkHalfSent() (detail string, err error) {
	for range raceRounds {
		var r overtakeResult
		if r, err = p.overtake(); err == nil {
			detail, err = p.judge(r)
		}
		// Repeat the test after a retryable error, which does not show whether the store enforces
		// If-Match.
		if err != nil || !bucket.Retryable(r.slowErr) {
			break
		}
	}
	return detail, cmp.Or(err, storekit.ContextErr(p.ctx))
}

// overtakeResult has the results of a slow, half-sent write, and of the fast write that was sent
// while it stalled.
type overtakeResult struct {
	slowErr  error
	fastErr  error
	fastBody []byte // nil if the competing write was never sent, because the first write ended early
	fastETag string
	conflict error // the fast write's first 409
}

func (p *prober) overtake() (r overtakeResult, err error) {
	ctx, cancel := context.WithTimeout(p.ctx, 2*p.bucket.AttemptTimeout)
	defer cancel()
	slow := newSlowBody(ctx)
	answered := make(chan error, 1)
	var relay panics.Relay
	defer relay.Raise()
	go func() {
		defer close(answered)
		defer relay.Catch()
		answered <- p.putSlow(ctx, slow)
	}()
	select {
	case <-slow.half:
	case r.slowErr = <-answered:
		return r, nil
	}
	began := time.Now()
	// Spend one round trip on an unrelated read, so that the first half of the stalled PUT has time
	// to reach the store.
	if err := p.sibling(".absent").verifyStored(); err != nil {
		return r, err
	}
	hold := min(max(minHold, 4*time.Since(began)), p.bucket.AttemptTimeout/2)
	r.fastBody = randomBody()
	r.fastETag, r.fastErr = p.write(scratchWrite{etag: p.etag, body: r.fastBody, onSend: func() func(error) {
		timer := time.AfterFunc(hold, slow.release)
		return func(err error) {
			timer.Stop()
			if bucket.IsConflict(err) && r.conflict == nil {
				r.conflict = err
				slow.release()
			}
		}
	}})
	slow.release()
	r.slowErr = <-answered
	return r, nil
}

func (p *prober) judge(r overtakeResult) (string, error) {
	switch {
	case r.fastBody == nil:
		return "not tried, the store does not take such a write: " + formatAnswer(r.slowErr), nil
	case r.fastErr == nil && r.slowErr == nil:
		return "", fmt.Errorf("%w: a write that began before another one and ended after it was accepted", s3err.ErrConditionsIgnored)
	case r.fastErr == nil:
		_, err := p.verifyWrite(r.fastBody, r.fastETag)
		return "it heard " + formatAnswer(r.slowErr), err
	case bucket.Classify(r.fastErr) != bucket.Lost:
		return "", p.diagnose(r.fastErr)
	}
	detail := "others wait for a write that is half-sent: " + formatAnswer(cmp.Or(r.conflict, r.fastErr))
	// Later checks need the object's new ETag, so read it. The stalled write must have changed the
	// object, even if it returned an error: nothing else could make the second write fail its
	// If-Match.
	_, info, err := p.get()
	if err == nil {
		p.etag, err = bucket.StrongETag(info.ETag)
	}
	return detail, err
}

func (p *prober) putSlow(ctx context.Context, body *slowBody) error {
	return p.bucket.StreamIf(ctx, p.object(), body.content, body, p.etag)
}

// slowBody is a request body that blocks halfway until release is called.
type slowBody struct {
	*bytes.Reader

	content []byte
	half    chan struct{} // closed when the first half was read
	halfway sync.Once
	rest    chan struct{} // closed by release
	release func()
	ctx     context.Context //nolint:containedctx // lives as long as the request
}

func newSlowBody(ctx context.Context) *slowBody {
	content := make([]byte, slowSize)
	copy(content, randomBody())
	b := &slowBody{Reader: bytes.NewReader(content), content: content, half: make(chan struct{}), rest: make(chan struct{}), ctx: ctx}
	b.release = sync.OnceFunc(func() { close(b.rest) })
	return b
}

// Read returns the first half of the body at once, and then blocks until release is called.
func (b *slowBody) Read(buf []byte) (int, error) {
	left := b.Len() - slowSize/2
	if left > 0 {
		return b.Reader.Read(buf[:min(len(buf), left)])
	}
	b.halfway.Do(func() { close(b.half) })
	select {
	case <-b.rest:
		return b.Reader.Read(buf)
	case <-b.ctx.Done():
		return 0, b.ctx.Err()
	}
}

// WriteTo overrides the method of the embedded [bytes.Reader], which would not block halfway.
func (b *slowBody) WriteTo(w io.Writer) (int64, error) {
	return io.Copy(w, struct{ io.Reader }{b})
}

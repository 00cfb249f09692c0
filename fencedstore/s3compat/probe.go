package s3compat

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/aws/aws-sdk-go-v2/aws"
)

// prober tests with a scratch object whether a store honours conditional writes. The name
// of the store does not tell: versions, bucket settings and operations differ.
type prober struct {
	s      *Store
	ctx    context.Context //nolint:containedctx // lives as long as the call to probe
	key    string
	stored []byte // what the object must hold
	etag   string // and its ETag

	requests *atomic.Int64
}

// probe fills in the report, and fails closed. No resource has the folder ~probe.
func (s *Store) probe(ctx context.Context) error {
	p := &prober{s: s, ctx: ctx, key: s.opts.Prefix + "/~probe/" + rand.Text(), requests: new(atomic.Int64)}
	s.report.Key = p.key
	var err error
	if s.opts.ReadOnly {
		err = p.run([]probeStep{{"the bucket answers reads", p.readable}})
	} else {
		err = p.run(p.writeSteps())
		p.remove()
	}
	s.report.PlainChecksums = s.foreign.Load()
	s.report.Requests = int(p.requests.Load())
	return err
}

// sibling returns a prober with a scratch object of its own.
func (p *prober) sibling(suffix string) *prober {
	return &prober{s: p.s, ctx: p.ctx, key: p.key + suffix, requests: p.requests}
}

// remove deletes the scratch object. One that is left is harmless: no name is
// used twice.
func (p *prober) remove() {
	p.requests.Add(1)
	ctx, cancel := cleaningUp(p.ctx)
	defer cancel()
	_ = p.s.deleteObject(ctx, p.key)
}

// probeStep is one question to the store.
type probeStep struct {
	name string
	ask  func() (detail string, err error)
}

func (p *prober) writeSteps() []probeStep {
	return []probeStep{
		{"a write with If-Match to an absent key is refused", p.matchAbsent},
		{"a write with If-None-Match: * creates", p.create},
		{"a second one is refused", p.createAgain},
		{"a write with If-Match and another ETag is refused", p.matchWrong},
		{"a write with If-Match and the current ETag is accepted", p.matchRight},
		{"a write with If-Match and the previous ETag is refused", p.matchStale},
		{"of two writers that create a key at once, one does", p.createRace},
		{"of two writes with If-Match at once, one is accepted", p.matchRace},
		{"a write that is half-sent while another one is accepted is refused", p.halfSent},
	}
}

func (p *prober) run(steps []probeStep) error {
	for _, step := range steps {
		detail, err := step.ask()
		if err != nil {
			detail = err.Error()
		}
		p.s.report.Checks = append(p.s.report.Checks, Check{Name: step.name, OK: err == nil, Detail: detail})
		if err != nil {
			return fmt.Errorf("%w (expected: %s)", err, step.name)
		}
		p.s.reached.Store(true)
	}
	return nil
}

func fresh() []byte { return []byte("fenced probe " + rand.Text() + "\n") }

// wrote records an accepted write and reads it back.
func (p *prober) wrote(body []byte, etag string) (string, error) {
	p.stored, p.etag = body, etag
	return "ETag " + etag, p.intact()
}

// intact wants the object to be what was written last.
func (p *prober) intact() error {
	got, out, err := p.get()
	switch {
	case p.stored == nil && isAbsent(err):
		return nil
	case p.stored == nil && denied(err):
		return fmt.Errorf("%w: %s", err, hintRead)
	case isAbsent(err):
		return fmt.Errorf("%w: an object is not there", ErrStaleReads)
	case err != nil:
		return err
	}
	p.s.report.Versioned = p.s.report.Versioned || aws.ToString(out.VersionId) != "" && aws.ToString(out.VersionId) != "null"
	etag, err := strong(out.ETag)
	switch {
	case err != nil:
		return err
	case p.stored == nil:
		return fmt.Errorf("%w: it refused, and wrote", ErrConditionsIgnored)
	case !bytes.Equal(got, p.stored):
		return fmt.Errorf("%w: other bytes came back than were written", ErrStaleReads)
	case etag != p.etag:
		return fmt.Errorf("%w: ETag %s came back, %s was written", ErrStaleReads, etag, p.etag)
	case out.Metadata[metaFence] != "1":
		return fmt.Errorf("%w: metadata did not come back", ErrStaleReads)
	}
	return nil
}

// wantRefused sends a write that must be refused and leave no trace.
func (p *prober) wantRefused(etag string) (string, error) {
	_, err := p.put(etag, fresh())
	status, code := statusOf(err)
	detail := strings.TrimSpace(fmt.Sprint(status, " ", code))
	switch {
	case err == nil:
		return "", fmt.Errorf("%w: it was accepted", ErrConditionsIgnored)
	case classify(err) == lost:
		return detail, p.intact()
	}
	return "", p.unclear(err)
}

// readable wants the endpoint, the bucket and the credentials to be valid. A reader without
// s3:ListBucket is denied a key that does not exist, and can still read those that do.
func (p *prober) readable() (string, error) {
	_, _, err := p.get()
	if isAbsent(err) || denied(err) {
		return "a key that does not exist: " + heard(err), nil
	}
	return "", err
}

func (p *prober) matchAbsent() (string, error) {
	return p.wantRefused(strings.Repeat("0123456789abcdef", 2))
}

func (p *prober) create() (string, error) {
	body := fresh()
	etag, err := p.put("", body)
	if classify(err) == lost {
		return "", fmt.Errorf("%w: a new key was refused: %w", ErrConditionsUnsupported, err)
	}
	if err != nil {
		return "", p.unclear(err)
	}
	return p.wrote(body, etag)
}

func (p *prober) createAgain() (string, error) { return p.wantRefused("") }

func (p *prober) matchWrong() (string, error) { return p.matchAbsent() }

// matchRight also learns how the store wants an ETag to be written.
func (p *prober) matchRight() (string, error) {
	body := fresh()
	etag, err := p.put(p.etag, body)
	if classify(err) == lost {
		p.s.report.Unquoted = true
		etag, err = p.put(p.etag, body)
	}
	if classify(err) == lost {
		return "", fmt.Errorf("%w: If-Match never matches: %w", ErrConditionsUnsupported, err)
	}
	if err != nil {
		return "", p.unclear(err)
	}
	before := p.etag
	detail, err := p.wrote(body, etag)
	if err != nil || etag == before {
		return "", errors.Join(err, changed(etag, before))
	}
	return detail, p.equalBytes()
}

func changed(etag, before string) error {
	if etag == before {
		return fmt.Errorf("%w: other bytes have the same ETag", ErrConditionsUnsupported)
	}
	return nil
}

// equalBytes finds out whether equal bytes have equal ETags.
func (p *prober) equalBytes() error {
	again, err := p.put(p.etag, p.stored)
	if err != nil {
		return p.unclear(err)
	}
	p.s.report.UniqueETag = again != p.etag
	p.etag = again
	return nil
}

func (p *prober) matchStale() (string, error) {
	previous, body := p.etag, fresh()
	etag, err := p.put(previous, body)
	if err != nil {
		return "", p.unclear(err)
	}
	if _, err := p.wrote(body, etag); err != nil {
		return "", err
	}
	return p.wantRefused(previous)
}

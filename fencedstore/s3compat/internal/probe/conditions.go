package probe

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3err"
)

func (p *prober) writeSteps() []step {
	return []step{
		{"a write with If-Match to an absent key is refused", p.matchAbsent},
		{"a write with If-None-Match: * creates", p.create},
		{"a second one is refused", p.createAgain},
		{"a write with If-Match and another ETag is refused", p.matchWrong},
		{"a write with If-Match and the current ETag is accepted", p.matchRight},
		{"a write with If-Match and the previous ETag is refused", p.matchStale},
		{"of two writers that create a key at once, one does", p.createRace},
		{"of two writes with If-Match at once, one is accepted", p.matchRace},
		{"a write that is half-sent while another one is accepted is refused", p.checkHalfSent},
	}
}

// wrongETag is a well-formed ETag that matches no object.
const wrongETag = "0123456789abcdef0123456789abcdef"

func randomBody() []byte { return []byte("fenced probe " + rand.Text() + "\n") }

// verifyWrite records an accepted write and reads it back.
func (p *prober) verifyWrite(body []byte, etag string) (string, error) {
	p.stored = body
	p.etag = etag
	return "ETag " + etag, p.verifyStored()
}

// verifyStored checks that the scratch object matches the last accepted write, or is absent if
// there was none.
func (p *prober) verifyStored() error {
	got, info, err := p.get()
	switch {
	case p.stored == nil && bucket.IsAbsent(err):
		return nil
	case p.stored == nil && bucket.IsDenied(err):
		return fmt.Errorf("%w: %s", err, hintRead)
	case bucket.IsAbsent(err):
		return fmt.Errorf("%w: an object is not there", s3err.ErrStaleReads)
	case err != nil:
		return err
	}
	if info.Versioned {
		p.found.Versioned = true
	}
	etag, err := bucket.StrongETag(info.ETag)
	switch {
	case err != nil:
		return err
	case p.stored == nil:
		return fmt.Errorf("%w: it refused, and wrote", s3err.ErrConditionsIgnored)
	case !bytes.Equal(got, p.stored):
		return fmt.Errorf("%w: other bytes came back than were written", s3err.ErrStaleReads)
	case etag != p.etag:
		return fmt.Errorf("%w: ETag %s came back, %s was written", s3err.ErrStaleReads, etag, p.etag)
	case info.Metadata[register.MetaFence] != "1":
		return fmt.Errorf("%w: metadata did not come back", s3err.ErrStaleReads)
	}
	return nil
}

// wantRefused sends a write that must be refused and leave no trace.
func (p *prober) wantRefused(etag string) (string, error) {
	_, err := p.put(etag, randomBody())
	status, code := bucket.Status(err)
	detail := strings.TrimSpace(fmt.Sprint(status, " ", code))
	switch {
	case err == nil:
		return "", fmt.Errorf("%w: it was accepted", s3err.ErrConditionsIgnored)
	case bucket.Classify(err) == bucket.Lost:
		return detail, p.verifyStored()
	}
	return "", p.diagnose(err)
}

// checkReadable reads an absent key to check the endpoint, the bucket and the credentials. It
// accepts AccessDenied: a reader without s3:ListBucket gets that for absent keys, but can still
// read existing ones.
func (p *prober) checkReadable() (string, error) {
	_, _, err := p.get()
	if bucket.IsAbsent(err) || bucket.IsDenied(err) {
		return "a key that does not exist: " + formatAnswer(err), nil
	}
	return "", err
}

func (p *prober) matchAbsent() (string, error) {
	return p.wantRefused(wrongETag)
}

func (p *prober) create() (string, error) {
	body := randomBody()
	etag, err := p.put("", body)
	if bucket.Classify(err) == bucket.Lost {
		return "", fmt.Errorf("%w: a new key was refused: %w", s3err.ErrConditionsUnsupported, err)
	}
	if err != nil {
		return "", p.diagnose(err)
	}
	return p.verifyWrite(body, etag)
}

func (p *prober) createAgain() (string, error) { return p.wantRefused("") }

func (p *prober) matchWrong() (string, error) { return p.matchAbsent() }

// matchRight checks that a write with the current ETag is accepted. It also detects whether
// If-Match needs the ETag without quotes.
func (p *prober) matchRight() (string, error) {
	body := randomBody()
	etag, err := p.put(p.etag, body)
	if bucket.Classify(err) == bucket.Lost {
		p.bucket.Traits.Unquoted = true
		etag, err = p.put(p.etag, body)
	}
	if bucket.Classify(err) == bucket.Lost {
		return "", fmt.Errorf("%w: If-Match never matches: %w", s3err.ErrConditionsUnsupported, err)
	}
	if err != nil {
		return "", p.diagnose(err)
	}
	before := p.etag
	detail, err := p.verifyWrite(body, etag)
	if err != nil || etag == before {
		return "", errors.Join(err, checkETagChanged(etag, before))
	}
	return detail, p.detectUniqueETags()
}

func checkETagChanged(etag, before string) error {
	if etag == before {
		return fmt.Errorf("%w: other bytes have the same ETag", s3err.ErrConditionsUnsupported)
	}
	return nil
}

// detectUniqueETags finds out whether equal bytes have equal ETags.
func (p *prober) detectUniqueETags() error {
	again, err := p.put(p.etag, p.stored)
	if err != nil {
		return p.diagnose(err)
	}
	p.found.UniqueETag = again != p.etag
	p.etag = again
	return nil
}

func (p *prober) matchStale() (string, error) {
	previous := p.etag
	body := randomBody()
	etag, err := p.put(previous, body)
	if err != nil {
		return "", p.diagnose(err)
	}
	if _, err := p.verifyWrite(body, etag); err != nil {
		return "", err
	}
	return p.wantRefused(previous)
}

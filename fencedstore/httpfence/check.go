package httpfence

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

// Check verifies that the claim URL leads to a [NewClaimHandler]. It posts a request without a
// fence, so it claims nothing, and reaches neither the authorizer nor the service's stores.
//
// If the URL is mistakenly mounted behind [Require], the error matches [fencedstore.ErrNoFence].
// For any other unexpected response, the error wraps a *[StatusError].
func (c *Claimer) Check(ctx context.Context) error {
	if err := pkg.CheckContext(ctx); err != nil {
		return err
	}
	req, err := c.newRequest(ctx)
	if err != nil {
		return err
	}
	req.Header.Set(remote.TimeoutHeader, "0") // invalid on purpose: we recognize a claim handler by its error message
	resp, err := (&exchange{send: c.client.Do}).do(req)
	if errors.Is(err, fencedstore.ErrNoFence) {
		return fmt.Errorf("httpfence: %s%s is behind Require; mount the claim handler outside it: %w", c.url.Host, c.url.EscapedPath(), err)
	}
	if err != nil {
		return err
	}
	if answer := consume(resp); answer.Code != http.StatusBadRequest || !bytes.Contains(answer.Body, []byte(badTimeoutMessage)) {
		return fmt.Errorf("%w from %s%s is not from a claim endpoint", answer, c.url.Host, c.url.EscapedPath())
	}
	return nil
}

// transportKey is the context key with which findTransport locates a Transport behind middleware.
// The value is a **Transport, which RoundTrip sets to its receiver instead of sending the request.
type transportKey struct{}

// findTransport returns the client's [Transport], or nil if it has none.
func (c *Claimer) findTransport(ctx context.Context) *Transport {
	found, _ := c.client.Transport.(*Transport)
	if found != nil || c.client.Transport == nil {
		return found
	}
	// Other RoundTrippers may wrap our Transport, so pass a dummy request through them. A Transport
	// that gets this request stores itself in found. We cancel the request first, to keep it off
	// the network.
	ctx, cancel := context.WithCancel(context.WithValue(ctx, transportKey{}, &found))
	cancel()
	if req, err := c.newRequest(ctx); err == nil {
		if resp, err := c.client.Transport.RoundTrip(req); err == nil {
			_ = resp.Body.Close()
		}
	}
	return found
}

// CheckDurability returns a finding for each of these unsafe settings:
//   - Fences are sent without TLS to a host other than loopback.
//   - The client's [Transport] is not configured to send fences to this service.
//   - The client has its own Timeout, so a write that times out does not match ErrUnknownOutcome.
//
// It sends no request. The service must check its own stores.
func (c *Claimer) CheckDurability(ctx context.Context) ([]remote.Finding, error) {
	if err := pkg.CheckContext(ctx); err != nil {
		return nil, err
	}
	var findings []remote.Finding
	service := originOf(c.url)
	origins := []origin{service}
	if t := c.findTransport(ctx); t != nil {
		if slices.Contains(t.origins, service) {
			origins = t.origins
		} else {
			origins = append(origins, t.origins...)
			findings = append(findings, remote.Finding{
				Name:   "transport",
				Text:   fmt.Sprintf("the client claims at %s://%s, but sends no fences with requests to it", c.url.Scheme, c.url.Host),
				Advice: "add that origin to NewClient",
			})
		}
		if c.client.Timeout > 0 {
			findings = append(findings, remote.Finding{
				Name:   "timeout",
				Text:   "the client has a Timeout of its own, so a write that times out does not match ErrUnknownOutcome",
				Advice: "set Timeout on the client that you give to NewClient",
			})
		}
	}
	for _, o := range origins {
		if o.scheme == "http" {
			findings = append(findings, remote.PlaintextFindings(o.host)...)
		}
	}
	return findings, nil
}

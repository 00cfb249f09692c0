package httpfence

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

// Check returns an error unless the claim URL answers as a claim endpoint does. It posts a request
// without a fence, so it claims nothing, and reaches neither the authorizer nor the service's
// stores. Another answer is a *[StatusError].
func (c *Claimer) Check(ctx context.Context) error {
	if err := pkg.CheckContext(ctx); err != nil {
		return err
	}
	req, err := c.newRequest(ctx)
	if err != nil {
		return err
	}
	resp, err := (&exchange{send: c.client.Do}).do(req)
	if errors.Is(err, fencedstore.ErrNoFence) {
		return nil
	}
	if err != nil {
		return err
	}
	return fmt.Errorf("%w from %s%s is not from a claim endpoint", consume(resp), c.url.Host, c.url.EscapedPath())
}

// CheckDurability returns the unsafe settings of the Claimer's URL and client, and sends nothing:
// fences go beyond loopback without TLS, the client's [Transport] does not list the service, or
// the client's own Timeout hides unknown outcomes. The service checks its own stores.
func (c *Claimer) CheckDurability(ctx context.Context) ([]remote.Finding, error) {
	if err := pkg.CheckContext(ctx); err != nil {
		return nil, err
	}
	var findings []remote.Finding
	service := originOf(c.url)
	origins := []origin{service}
	if t, ok := c.client.Transport.(*Transport); ok {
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

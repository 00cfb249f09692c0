package httpfence

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

// Claimer claims fences at a service's [NewClaimHandler]. It is safe for concurrent use.
type Claimer struct {
	client http.Client
	url    *url.URL
	opts   remote.Options
}

// NewClaimer returns a client of the claim endpoint at claimURL. client supplies TLS and
// credentials, and may use a [Transport]. client and opts may be nil. Claims follow no redirect.
func NewClaimer(client *http.Client, claimURL string, opts *remote.Options) (*Claimer, error) {
	u, err := parseURL("claimURL", claimURL)
	if err != nil {
		return nil, err
	}
	c := &Claimer{client: *cmp.Or(client, http.DefaultClient), url: u, opts: *cmp.Or(opts, &remote.Options{})}
	c.client.CheckRedirect = noRedirect
	return c, nil
}

// Claim implements [fencedstore.Claimer]. It can also return [remote.ErrForbidden], and a
// *[StatusError] for an answer that does not come from a claim endpoint.
func (c *Claimer) Claim(ctx context.Context, f fencedstore.Fence) error {
	call, err := remote.NewClaim(ctx, f, &c.opts)
	if err != nil {
		return err
	}
	req, err := c.newRequest(ctx)
	if err != nil {
		return err
	}
	timeout := cmp.Or(timeoutOf(&c.client), remote.MaxClaimTime)
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline))
	}
	req.Header.Set(remote.TimeoutHeader, strconv.FormatInt(max(timeout.Milliseconds(), 1), 10))
	resp, err := (&exchange{call: call, send: c.client.Do}).do(req)
	if err != nil {
		return err
	}
	if answer := consume(resp); answer.Code/100 != 2 || answer.Header.Get(claimedHeader) != strconv.FormatInt(f.ID, 10) {
		return fmt.Errorf("%w from %s%s does not confirm the claim", answer, c.url.Host, c.url.EscapedPath())
	}
	return nil
}

// newRequest returns a POST to the claim URL. It strips the fences from ctx, so that the client's
// Transport does not overwrite the Fence header.
func (c *Claimer) newRequest(ctx context.Context) (*http.Request, error) {
	return http.NewRequestWithContext(fencedstore.WithoutFences(ctx), http.MethodPost, c.url.String(), nil)
}

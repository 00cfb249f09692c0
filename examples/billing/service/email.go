package service

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// Email is a row of the outbox. Key is its idempotency key.
type Email struct{ Key, To, Body string }

// invoiceEmail builds the email for an invoice. Its idempotency key is stored with the invoice, so
// every worker that sends the email uses the same key.
func invoiceEmail(to string, inv Invoice) Email {
	night := inv.Night.Format(time.DateOnly)
	key := fmt.Sprintf("invoice/%s/%d/%s", night, inv.AccountID, rand.Text())
	return Email{Key: key, To: to, Body: fmt.Sprintf("Your invoice for %s is %d cents.", night, inv.Amount)}
}

// Mailer sends an email through a provider that delivers each key only once. It returns
// ErrRejected if repeating the email cannot help.
type Mailer func(ctx context.Context, e Email) error

// HTTPMailer posts emails to endpoint as forms. Adapt it to your provider's API.
func HTTPMailer(endpoint string) Mailer {
	client := &http.Client{Timeout: 10 * time.Second}
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse } // a redirect is a failure
	return func(ctx context.Context, e Email) error {
		form := url.Values{"to": {e.To}, "text": {e.Body}}
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, endpoint, strings.NewReader(form.Encode()))
		if err != nil {
			return errors.New("the provider's URL is invalid") // err may quote the password
		}
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		req.Header.Set("Idempotency-Key", e.Key)
		resp, err := client.Do(req)
		if err != nil {
			return errors.Unwrap(err) // without the URL, whose query may hold a key
		}
		defer func() { _ = resp.Body.Close() }()
		body, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10)) // reading it lets the connection be reused
		if resp.StatusCode/100 == 2 {
			return nil
		}
		err = fmt.Errorf("the provider answered %d: %.200q", resp.StatusCode, strings.ReplaceAll(string(body), req.URL.RawQuery, ""))
		if resp.StatusCode == http.StatusUnprocessableEntity {
			return fmt.Errorf("%w: %w", ErrRejected, err)
		}
		return err
	}
}

package wrappertest

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/url"
	"strings"
	"time"

	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

// newRole returns the URL of w for a new role that may call every function of the schema but denied.
func (w Client) newRole(denied ...string) string {
	w.T.Helper()
	role, admin := "app_"+strings.ToLower(rand.Text()), sqlHandle(openSQL(w.T, Pgx, w.URL))
	check(w.T, admin.Exec(w.T.Context(), fmt.Sprintf(`CREATE ROLE %[1]s LOGIN PASSWORD 'app';
		GRANT USAGE ON SCHEMA fencedstore TO %[1]s; GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA fencedstore TO %[1]s`, role)))
	w.T.Cleanup(func() {
		check(w.T, admin.Exec(context.WithoutCancel(w.T.Context()), "DROP OWNED BY "+role+"; DROP ROLE "+role))
	})
	for _, function := range denied {
		check(w.T, admin.Exec(w.T.Context(), "REVOKE EXECUTE ON FUNCTION fencedstore."+function+" FROM PUBLIC, "+role))
	}
	u, err := url.Parse(w.URL)
	check(w.T, err)
	u.User = url.UserPassword(role, "app")
	return u.String()
}

func idleTimeoutAppliesWhereSuccessorsCannotEvict(w Client) {
	const fiveMinutes = "&idle_in_transaction_session_timeout=5min"
	for name, c := range map[string]struct {
		url     string
		opts    fencedpg.Options
		noLease bool
		want    string
	}{
		"eviction works":            {url: w.URL, want: "0"},
		"the session has a limit":   {url: w.URL + fiveMinutes, want: "5min"},
		"a role that may evict":     {url: w.newRole(), want: "0"},
		"a role that may not evict": {url: w.newRole("take_over", "evict_older", "terminate"), want: "30s"},
		"DisableEviction":           {url: w.URL, opts: fencedpg.Options{DisableEviction: true}, want: "30s"},
		"claims without a lease":    {url: w.URL, noLease: true, want: "30s"},
		"explicit":                  {url: w.URL + fiveMinutes, opts: fencedpg.Options{IdleTimeout: 2 * time.Minute}, want: "2min"},
		"explicit default":          {url: w.URL, opts: fencedpg.Options{IdleTimeout: fencedpg.DefaultIdleTimeout}, want: "30s"},
	} {
		w.subtest(name, func(w Client) {
			w.URL = c.url
			w = w.with("", c.opts)
			ctx := w.T.Context()
			claimBegan := time.Now()
			if c.noLease {
				ctx = w.Hold(ctx, name, 1)
			} else {
				ctx, _ = w.lock(ctx, name, 1)
			}
			// A claim asks for one second whether its role can evict. Without an answer, the default limit applies.
			mayFallBack := c.opts.IdleTimeout == 0 && time.Since(claimBegan) >= time.Second
			for what, began := range map[string]context.Context{"guarded from the start": ctx, "guarded late": w.T.Context()} {
				var got string
				err := w.InTx(began, func(tx Handle) error {
					check(w.T, tx.Exec(ctx, "SELECT 1"))
					return tx.Scan(ctx, "SHOW idle_in_transaction_session_timeout", &got)
				})
				fellBack := mayFallBack && got == "30s"
				if err != nil || (got != c.want && !fellBack) {
					w.T.Errorf("%s: got %q, %v, want %q", what, got, err, c.want)
				}
			}
		})
	}
}

// A frozen holder keeps its row locks unless the session's limit ends its transaction.
func sessionsIdleTimeoutSparesOnlyAPlainQuery(w Client) {
	const limit = "current_setting('idle_in_transaction_session_timeout')"
	w = w.with("&idle_in_transaction_session_timeout=5min", fencedpg.Options{})
	ctx, _ := w.lock(w.T.Context(), "r", 1)
	for query, want := range map[string]string{
		"SELECT " + limit + " FROM account":                 "0",
		"SELECT " + limit + " FROM account FOR UPDATE":      "5min",
		"SELECT " + limit:                                   "5min",
		"SELECT * FROM pg_catalog." + limit:                 "5min",
		"UPDATE account SET balance = 1 RETURNING " + limit: "5min",
	} {
		var got string
		if err := w.Scan(ctx, query, &got); err != nil || got != want {
			w.T.Errorf("%s: got %q, %v, want %q", query, got, err, want)
		}
	}
}

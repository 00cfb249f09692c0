package drivers_test

import (
	"errors"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/migrate"
)

// newLatin1Database creates a LATIN1 database, migrates it with lib/pq, and returns its URL.
func newLatin1Database(t *testing.T) string {
	t.Helper()
	server := testenv.NewPostgres(t)
	server.Do(t, "postgres", "CREATE DATABASE latin TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'")
	url := server.DirectURL("latin")
	check(t, errorOf(migrate.Up(t.Context(), openSQL(t, "postgres", url))))
	return url
}

// The schema script must install although the server converts it from lib/pq's UTF-8 to LATIN1.
func TestLibpqInstallsTheSchemaInALatin1Database(t *testing.T) {
	t.Parallel()
	check(t, newStore(t, openPool(t, newLatin1Database(t)), nil).Check(t.Context()))
}

// In a LATIN1 database, pgx and lib/pq store "café" as two different names, so a stale fence is
// accepted. docs/internals/drivers.md lists this limit, and its workarounds: UTF8 clients or ASCII names.
func TestDriversShareAMarkInALatin1DatabaseOnlyInOneEncoding(t *testing.T) {
	t.Parallel()
	url := newLatin1Database(t)
	onLibpq, err := postgres.NewSQL(openWrapped(t, "postgres", url), nil)
	check(t, err)
	for _, c := range []struct {
		name, settings string
		want           error
	}{
		{"café/1", "", nil},
		{"café/2", "&client_encoding=UTF8", fencedstore.ErrStale},
		{"cafe/3", "", fencedstore.ErrStale},
	} {
		check(t, onLibpq.Claim(t.Context(), fencedstore.Fence{Resource: c.name, ID: 2, Holder: fencedstore.NewHolder()}))
		onPgx := newStore(t, openPool(t, url+c.settings), nil)
		err := onPgx.Claim(t.Context(), fencedstore.Fence{Resource: c.name, ID: 1, Holder: fencedstore.NewHolder()})
		if !errors.Is(err, c.want) {
			t.Errorf("an older fence of %s: got %v, want %v", c.name, err, c.want)
		}
	}
}

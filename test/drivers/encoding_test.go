package drivers_test

import (
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/migrate"
)

// lib/pq always sends UTF-8, which the server must convert to the database's encoding.
func TestLibpqInstallsTheSchemaInALatin1Database(t *testing.T) {
	t.Parallel()
	server := testenv.NewPostgres(t)
	server.Do(t, "postgres", "CREATE DATABASE latin TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'")
	url := server.DirectURL("latin")
	check(t, errorOf(migrate.Up(t.Context(), openSQL(t, "postgres", url))))
	check(t, newStore(t, openPool(t, url), nil).Check(t.Context()))
}

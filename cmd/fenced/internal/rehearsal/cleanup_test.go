package rehearsal

import (
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

func TestRemedyForMarksThatAreLeft(t *testing.T) {
	t.Parallel()
	const statement = "DELETE FROM fencedstore.fence WHERE resource LIKE 'id%';"
	for code, want := range map[string]string{
		"57P01": "as the schema's owner, run " + statement,
		"42501": "as the schema's owner, run fenced migrate up, or " + statement,
	} {
		if got := marksLeft("id", 1, &pgconn.PgError{Code: code}).Remedy; got != want {
			t.Errorf("%s: got %q, want %q", code, got, want)
		}
	}
}

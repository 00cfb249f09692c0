package pgtest

import (
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore"
)

// ErrCallback is an error for a test's callback to return.
var ErrCallback = errors.New("the callback's own")

// SQLState returns the code of the server's error, "" for nil. Any other error ends the test.
func SQLState(tb testing.TB, err error) string {
	tb.Helper()
	var pg *pgconn.PgError
	if err != nil && !errors.As(err, &pg) {
		tb.Fatalf("not the server's error: %v", err)
	}
	if pg == nil {
		return ""
	}
	return pg.Code
}

// HasSQLState reports whether err is the server's error with this code.
func HasSQLState(err error, code string) bool {
	var pg *pgconn.PgError
	return errors.As(err, &pg) && pg.Code == code
}

// IsArgumentError reports whether err is package postgres's refusal of the named argument.
func IsArgumentError(err error, name string) bool {
	var option *fencedstore.ArgumentError
	return errors.As(err, &option) && option.Name == name && strings.HasPrefix(err.Error(), "postgres: ")
}

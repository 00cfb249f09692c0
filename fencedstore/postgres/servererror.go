package postgres

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// How drivers other than pgx show an error of the server.
type (
	sqlStateError interface {
		error
		SQLState() string
	}
	libpqError interface {
		error
		Get(field byte) string
	}
	pgdriverError interface {
		error
		Field(field byte) string
	}
)

// sqlState reads code and detail from the error of any driver; "" if it is not the server's.
func sqlState(err error) (code, detail string) {
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pg.Code, pg.Detail
	}
	if other, ok := errors.AsType[sqlStateError](err); ok {
		return other.SQLState(), field(err, 'D')
	}
	return field(err, 'C'), field(err, 'D')
}

// field returns a field of the server's error from a driver other than pgx, by its letter
// in the protocol; "" if there is none.
func field(err error, letter byte) string {
	if other, ok := errors.AsType[libpqError](err); ok {
		return other.Get(letter)
	}
	if other, ok := errors.AsType[pgdriverError](err); ok {
		return other.Field(letter)
	}
	return ""
}

func hint(err error) string {
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pg.Hint
	}
	return field(err, 'H')
}

func hasCode(err error, code string) bool {
	got, _ := sqlState(err)
	return got == code
}

// fatalClasses begin the SQLSTATEs with which a server may end a session during a commit:
// lost connections, timeouts, exhausted resources, shutdowns, I/O and internal errors.
var fatalClasses = []string{"08", "25P04", "53", "57P", "58", "XX"}

// endedSession reports whether the server may have committed and then ended the session
// with err. It has not if it was idle inside the transaction.
func endedSession(err error) bool {
	code, _ := sqlState(err)
	severity := cmp.Or(field(err, 'V'), field(err, 'S'))
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
		severity = cmp.Or(pg.SeverityUnlocalized, pg.Severity)
	}
	switch severity {
	case "ERROR":
		return false
	case "FATAL", "PANIC":
		return code != codeIdleTimeout
	}
	// lib/pq has the severity only in the language of lc_messages.
	return slices.ContainsFunc(fatalClasses, func(class string) bool { return strings.HasPrefix(code, class) })
}

package pgerr_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgtest"
)

// The Detail of a server error carries the newest fence ID. If it is malformed, Newest must be 0. A
// bogus value would mislead a Locker, which picks its next ID above Newest.
func TestRefusalWithAStrangeDetailNamesNoMark(t *testing.T) {
	t.Parallel()
	f := pgtest.NewFence("r", 5)
	for _, detail := range []string{"", "0", "-7", "+7", "007", "7 ", "7.0", "9223372036854775808", "99999999999999999999", "seven"} {
		var stale *fencedstore.StaleError
		err := pgerr.AsFenceError(f, &pgconn.PgError{Code: "ZF001", Detail: detail})
		if !errors.As(err, &stale) || stale.Newest != 0 {
			t.Errorf("%q: got %+v, want a refusal that names no mark", detail, err)
		}
		var notClaimed *fencedstore.NotClaimedError
		err = pgerr.AsFenceError(f, &pgconn.PgError{Code: "ZF003", Detail: detail})
		if !errors.As(err, &notClaimed) || notClaimed.Newest != 0 {
			t.Errorf("%q: got %+v, want a refusal that names no mark", detail, err)
		}
	}
}

func FuzzErrorDetail(f *testing.F) {
	for _, code := range []string{"ZF001", "ZF002", "ZF003", "ZF004", "ZF005", "40001", ""} {
		for _, detail := range []string{"", "0", "7", "-7", "9223372036854775807", "9223372036854775808", "x"} {
			f.Add(code, detail)
		}
	}
	f.Fuzz(func(t *testing.T, code, detail string) {
		for _, err := range []error{&pgconn.PgError{Severity: "ERROR", Code: code, Detail: detail}, pqError{code, detail}} {
			checkRefusal(t, pgerr.AsFenceError(pgtest.NewFence("r", 5), err), detail)
			if out := pgerr.WrapOutcome(t.Context(), "commit", pgtest.NewFence("r", 5), err, true); out == nil {
				t.Fatalf("%q, %q became a success", code, detail)
			}
		}
	})
}

func checkRefusal(t *testing.T, err error, detail string) {
	t.Helper()
	id, bad := fencedstore.ParseID(detail)
	if bad != nil {
		id = 0
	}
	var stale *fencedstore.StaleError
	if errors.As(err, &stale) && stale.Newest != id {
		t.Fatalf("%q became mark %d", detail, stale.Newest)
	}
	var notClaimed *fencedstore.NotClaimedError
	if errors.As(err, &notClaimed) && notClaimed.Newest != id {
		t.Fatalf("%q became mark %d", detail, notClaimed.Newest)
	}
}

func TestServersErrorsAreSortedByWhatTheyMean(t *testing.T) {
	t.Parallel()
	f := pgtest.NewFence("r", 5)
	for name, c := range map[string]struct {
		err     error
		unknown bool
	}{
		"constraint":               {&pgconn.PgError{Severity: "ERROR", Code: "23505"}, false},
		"localized":                {&pgconn.PgError{Severity: "FEHLER", SeverityUnlocalized: "ERROR", Code: "23505"}, false},
		"serialization":            {&pgconn.PgError{Severity: "ERROR", Code: "40001"}, false},
		"completion unknown":       {&pgconn.PgError{Severity: "ERROR", Code: "40003"}, true},
		"pooler lost the server":   {&pgconn.PgError{Severity: "ERROR", Code: "08006"}, true},
		"idle in transaction":      {&pgconn.PgError{Severity: "FATAL", Code: "25P03"}, false},
		"shutdown":                 {&pgconn.PgError{Severity: "FATAL", Code: "57P01"}, true},
		"crash":                    {&pgconn.PgError{Severity: "PANIC", Code: "XX000"}, true},
		"rolled back":              {pgx.ErrTxCommitRollback, false},
		"connection lost":          {io.ErrUnexpectedEOF, true},
		"deadline while in flight": {context.DeadlineExceeded, true},
	} {
		err := pgerr.WrapOutcome(t.Context(), "commit", f, c.err, true)
		if errors.Is(err, fencedstore.ErrUnknownOutcome) != c.unknown || !errors.Is(err, c.err) {
			t.Errorf("%s: got %v, want an error that wraps %v, with ErrUnknownOutcome: %v", name, err, c.err, c.unknown)
		}
	}
}

// pqError imitates lib/pq's error type.
type pqError struct{ code, detail string }

func (e pqError) Error() string    { return "pq: " + e.code }
func (e pqError) SQLState() string { return e.code }
func (e pqError) Get(field byte) string {
	return map[byte]string{'D': e.detail}[field]
}

func TestRefusalsOfOtherDriversAreUnderstood(t *testing.T) {
	t.Parallel()
	f := pgtest.NewFence("r", 5)
	var stale *fencedstore.StaleError
	if err := pgerr.AsFenceError(f, fmt.Errorf("wrapped: %w", pqError{"ZF001", "7"})); !errors.As(err, &stale) || stale.Newest != 7 {
		t.Errorf("got %v, want stale by 7", err)
	}
	if err := pgerr.WrapOutcome(t.Context(), "commit", f, pqError{"ZF004", ""}, false); !errors.Is(err, fencedstore.ErrNoFence) {
		t.Errorf("got %v, want no fence", err)
	}
	for _, other := range []error{pqError{"23505", ""}, io.EOF, nil} {
		if err := pgerr.AsFenceError(f, other); err != other { //nolint:errorlint // the same, not one behind it
			t.Errorf("%v is taken for a refusal: %v", other, err)
		}
	}
}

func TestFailureToConnectSaysNothingOfAnotherAttempt(t *testing.T) {
	t.Parallel()
	fatal := &pgconn.PgError{Severity: "FATAL", Code: "57P01"}
	unreachable := &pgconn.ConnectionError{Phase: "dial", Err: io.EOF}
	refused := &pgconn.ConnectionError{Phase: "startup", Err: fatal}
	for err, want := range map[error]bool{
		errors.Join(unreachable, refused):                  true,
		errors.Join(unreachable, context.DeadlineExceeded): true,
		errors.Join(fatal, refused):                        false,
		errors.Join(io.ErrUnexpectedEOF, refused):          false,
		errors.Join(context.DeadlineExceeded, unreachable): false,
		errors.Join(unreachable, io.ErrUnexpectedEOF):      false,
	} {
		if got := pgerr.NotCommitted(err, true); got != want {
			t.Errorf("%q: got %v, want %v", err, got, want)
		}
	}
}

package postgres

import (
	"context"
	"database/sql"
	"errors"
	"strings"

	"github.com/fenced-go/fenced/fencedstore"
)

// CommitOutcome classifies an error of COMMIT where the caller ends the transaction:
// after [Guard] and [GuardSQL], with any of their drivers or an ORM above them. An error
// that may hide a commit becomes an [fencedstore.ErrUnknownOutcome]. Any other is
// returned as it is, and nothing was committed; nil stays nil.
//
// Give it the error of Commit, or what an ORM returns from a transaction whose function
// returned nil. An error from before COMMIT would look like an unknown outcome.
func CommitOutcome(err error) error {
	if err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) || notCommitted(err) {
		return err
	}
	return fencedstore.ReportWrite(context.Background(), &fencedstore.UnknownOutcomeError{Op: "commit", Err: err})
}

// errNotCommitted is about a Commit that rolled back instead.
var errNotCommitted = errors.New("postgres: the transaction was rolled back")

// notCommitted reports whether an error of any driver's Commit rules a commit out.
func notCommitted(err error) bool {
	return errors.Is(err, errNotCommitted) || errors.Is(err, sql.ErrTxDone) || notDone(err, true) || failedBefore(err)
}

// failedBefore reports whether lib/pq rolled back instead, because a statement of the
// transaction had failed. Its error has no type and no SQLSTATE.
func failedBefore(err error) bool {
	for ; err != nil; err = errors.Unwrap(err) {
		if strings.EqualFold(err.Error(), "pq: could not complete operation in a failed transaction") {
			return true
		}
	}
	return false
}

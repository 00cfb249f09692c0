package pgerr

import (
	"database/sql/driver"
	"errors"
	"fmt"
	"strings"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
)

// A driver's error is converted in two steps. First, one of these functions classifies it:
//   - AsFenceError, if the failed statement checks the call's fence, or AsRowError in row mode
//   - AsSetupError, if it only calls a function of the schema fencedstore
//   - AsUnfencedError, if it is the application's SQL
//
// Second, a function in wrap.go adds the operation's name, and decides whether the call may have
// committed.

// refusal pairs the error for the caller (verdict), such as a StaleError, with the driver's error
// (cause). It prints only verdict, but errors.Is matches both. The functions in wrap.go recognize a
// refused call by this type.
type refusal struct{ verdict, cause error }

func (e *refusal) Error() string   { return e.verdict.Error() }
func (e *refusal) Unwrap() []error { return []error{e.verdict, e.cause} }

// AsFenceError turns the server's refusal of f into a StaleError, FenceReusedError or
// NotClaimedError.
//
// Use it only for our own statements that check f. The application's SQL may check an unrelated
// fence, and blaming f for that failure would make the caller give up a healthy lock.
func AsFenceError(f fencedstore.Fence, err error) error {
	code, detail := SQLState(err)
	mark, _ := fencedstore.ParseID(detail) // if detail is not a fence ID, mark is 0, which means unknown
	switch code {
	case CodeStale:
		return &refusal{&fencedstore.StaleError{Fence: f, Newest: mark}, err}
	case CodeReused:
		return &refusal{&fencedstore.FenceReusedError{Fence: f}, err}
	case CodeNotClaimed:
		notClaimed := &fencedstore.NotClaimedError{Fence: f, Newest: mark}
		// A read-only server is probably a former primary that never saw the claim. Start the
		// message with that root cause.
		if errors.Is(err, ErrReadOnly) {
			return &refusal{AsReadOnly(notClaimed), err}
		}
		return &refusal{notClaimed, err}
	}
	return err
}

// AsRowError is [AsFenceError] for a statement of pgsql.Row. Such a statement reports a missing
// claim as CodeStale, with a mark that is below f.
func AsRowError(f fencedstore.Fence, err error) error {
	code, detail := SQLState(err)
	mark, _ := fencedstore.ParseID(detail) // 0 if the row has no mark
	if code != CodeStale || mark >= f.ID {
		return AsFenceError(f, err)
	}
	// The text of a NotClaimedError blames the lock's Stores, which a row does not use.
	advice := fmt.Errorf("postgres: %v has not claimed the row: call the table's Claim before you read the row,"+
		" or use WithoutClaim for a write that depends on no read", f)
	return &refusal{storekit.AlsoMatch(advice, &fencedstore.NotClaimedError{Fence: f, Newest: mark}), err}
}

// AsSetupError returns an ErrSchema if err reports a missing schema or function, and an ErrRights
// if it reports a missing privilege. Use it only for calls of the fencedstore SQL functions: from
// other SQL, the same errors could be about the application's own objects.
func AsSetupError(err error) error {
	switch code, _ := SQLState(err); code {
	case CodeNoSchema:
		return storekit.AlsoMatch(New.NoSchema(), err) // the server's text adds nothing
	case CodeNoFunction:
		return fmt.Errorf("%w (%w)", New.Schema(0), err)
	case CodePrivilege:
		return fmt.Errorf("%w: %w; %s", ErrRights, err, GrantsAdvice("ROLE"))
	}
	return err
}

// GrantsAdvice returns the advice to run `fenced grants` with args, for error messages about missing
// rights.
func GrantsAdvice(args string) string {
	return "as the schema's owner, run what `fenced grants " + args + "` prints"
}

// AsUnfencedError returns an *UnfencedError if err says that a protected table refused a write
// without a fence. Other errors are returned unchanged.
func AsUnfencedError(err error) error {
	if err == nil {
		return nil
	}
	if code, resource := SQLState(err); code == CodeNoFence && !errors.Is(err, fencedstore.ErrNoFence) {
		return &refusal{New.Unfenced(resource, err), err}
	}
	return err
}

// AsReadOnly makes err an ErrReadOnly.
func AsReadOnly(err error) error { return fmt.Errorf("%w: %w", ErrReadOnly, err) }

// AsBadConn makes err match driver.ErrBadConn, and keeps its message. database/sql then retries the
// call on other connections, and opens a new connection for its last attempt.
func AsBadConn(err error) error { return &refusal{err, driver.ErrBadConn} }

// asLockTableError wraps err in ErrLockTableFull if the server's lock table is full. The SQLSTATE
// only says "out of memory", and messages may be translated. So it also checks that the error's
// hint mentions max_locks_per_transaction.
func asLockTableError(err error) error {
	if HasCode(err, CodeOutOfMemory) && strings.Contains(hint(err), "max_locks_per_transaction") && !errors.Is(err, ErrLockTableFull) {
		return fmt.Errorf("%w: %w", ErrLockTableFull, err)
	}
	return err
}

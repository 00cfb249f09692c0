// Package lockerr has errors of fencedlock that cmd/fenced must recognize, but that are not part of
// the public API.
package lockerr

import "errors"

var (
	// ErrLateClaim says that a store's claim has timed out.
	ErrLateClaim = errors.New("it has not claimed within Options.ClaimTimeout")
	// ErrQuarantined matches the error of a node that has restarted and does not vote yet.
	ErrQuarantined = errors.New("it does not vote yet")
)

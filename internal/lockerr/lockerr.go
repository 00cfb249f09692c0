// Package lockerr has errors of fencedlock that cmd/fenced must recognize, but that are not part of
// the public API.
package lockerr

import "errors"

var (
	// ErrLateClaim says that a store's claim has timed out.
	ErrLateClaim = errors.New("it has not claimed within Options.ClaimTimeout")
	// ErrQuarantined matches the error of a Redis node that has recently restarted. The node may
	// have lost its locks, so it does not count toward a quorum yet.
	ErrQuarantined = errors.New("it does not vote yet")
)

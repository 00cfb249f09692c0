// Package register is the format of what s3compat stores: the register of a resource, the
// pages of its manifest, and its log of dropped data. docs/internals/s3-layout.md specifies the bytes.
//
// A [View] reads one version, and a [Draft] makes the next. The package does no I/O: pages
// come from a [Loader], and new ones are handed to the caller.
package register

import (
	"errors"
	"fmt"
)

// The errors that s3compat exports under the same names.
var (
	ErrCorrupt  = errors.New("s3compat: corrupt")
	ErrTooLarge = errors.New("s3compat: too large")
)

// VersionError says that a register has a later format than [VersionPublishing].
type VersionError struct{ Version int }

func (e *VersionError) Error() string { return fmt.Sprintf("register format %d", e.Version) }

// Corrupt returns an [ErrCorrupt] with a reason.
func Corrupt(why string) error { return fmt.Errorf("%w: %s", ErrCorrupt, why) }

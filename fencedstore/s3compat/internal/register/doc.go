// Package register implements the format that s3compat stores. docs/internals/s3-layout.md
// specifies the bytes. The terms are:
//   - The register is the object that holds a resource's mark and decides which values are
//     visible. Each claim or commit writes a new version, numbered by Seq.
//   - An entry describes the value of one key. All entries together form the key index. An inline
//     value is stored with its entry.
//   - The manifest is a tree of immutable objects, called pages, for entries that outgrow the
//     register.
//   - An object is dropped when a commit removes a reference to it. The garbage list records
//     dropped objects for GC.
//   - The log is a chain of pages into which the register's garbage list overflows.
//   - An orphan is an object that is neither referenced nor listed as dropped.
//   - A copy is an object that PresignGet makes of an inline value.
//
// A [View] reads one version, and a [Draft] makes the next. The package does no I/O: pages come
// from a [Loader], and new ones are handed to the caller.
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

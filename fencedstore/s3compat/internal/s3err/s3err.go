// Package s3err has the errors that the layers of s3compat share. Package s3compat documents
// and exports the sentinels.
package s3err

import (
	"errors"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// Package s3compat exports and documents these errors under the same names.
var (
	ErrConditionsIgnored     = errors.New("s3compat: the store ignores the conditions of writes")
	ErrConditionsUnsupported = errors.New("s3compat: the store does not support conditional writes")
	ErrStaleReads            = errors.New("s3compat: the store does not show what was written")
	ErrRegisterGone          = errors.New("s3compat: the register is missing, or older than before")
	ErrVersion               = errors.New("s3compat: the register's format is newer")
	ErrContended             = errors.New("s3compat: other writers came first too often")
)

// MissingError says that the register refers to an object that does not exist. It matches
// [register.ErrCorrupt].
//
// The cause may be harmless: after we read the register, a commit replaced the object and GC
// deleted it.
type MissingError struct {
	Name string // the object's key, relative to the resource's folder
	Err  error
}

func (e *MissingError) Error() string {
	return "s3compat: corrupt: " + e.Name + " is missing: " + e.Err.Error()
}

// Unwrap makes a missing object match [register.ErrCorrupt].
func (e *MissingError) Unwrap() []error { return []error{register.ErrCorrupt, e.Err} }

// IsMissing distinguishes a missing object, a *[MissingError], from other corruption.
func IsMissing(err error) bool {
	_, ok := errors.AsType[*MissingError](err)
	return ok
}

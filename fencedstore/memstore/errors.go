package memstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/internal/shorten"
)

var (
	// ErrInvalidKey says that a key is empty or longer than MaxKey. Nothing was read or written.
	// For details, use errors.As with *[InvalidKeyError].
	ErrInvalidKey = errors.New("memstore: invalid key")
	// ErrConflict says that a transaction has read a key which another write changed before the
	// commit. The transaction had no effect, and can be retried. For details, use errors.As with
	// *[ConflictError].
	ErrConflict = errors.New("memstore: transaction conflict")
	// ErrTxDone says that a transaction was used after its function returned.
	ErrTxDone = errors.New("memstore: transaction is over")
)

// InvalidKeyError reports a key that is empty or too long. It matches [ErrInvalidKey].
type InvalidKeyError struct {
	// Length is the key's length in bytes.
	Length int
}

func (e *InvalidKeyError) Error() string {
	return fmt.Sprintf("memstore: key of %d bytes: 1 to %d are allowed", e.Length, MaxKey)
}

// Is makes errors.Is(e, ErrInvalidKey) and errors.Is(e, fencedstore.ErrInvalidArgument)
// true.
func (e *InvalidKeyError) Is(target error) bool {
	return target == ErrInvalidKey || target == fencedstore.ErrInvalidArgument
}

// ConflictError names the key whose concurrent change aborted a transaction. It matches
// [ErrConflict].
type ConflictError struct {
	// Key was read by the transaction and changed by another one.
	Key string
}

func (e *ConflictError) Error() string {
	return fmt.Sprintf("memstore: transaction conflict: %q was changed after it was read", shorten.Text(e.Key))
}

// Is makes errors.Is(e, ErrConflict) true.
func (e *ConflictError) Is(target error) bool { return target == ErrConflict }

const pkg storekit.Package = "memstore"

func nilArgumentError(name string) error { return pkg.Invalid(name, "is nil") }

// checkContext returns an error if ctx is nil or done.
func checkContext(ctx context.Context, op string) error {
	if ctx == nil {
		return nilArgumentError("ctx")
	}
	if err := storekit.ContextErr(ctx); err != nil {
		return fmt.Errorf("memstore: %s: %w", op, err)
	}
	return nil
}

func validateKey(key string) error {
	if key == "" || len(key) > MaxKey {
		return &InvalidKeyError{Length: len(key)}
	}
	return nil
}

//go:build !linux && !darwin

package child

import (
	"errors"
	"fmt"
	"os"
)

var errUnsupported = fmt.Errorf("running a command needs Linux or macOS: %w", errors.ErrUnsupported)

// Notify is not supported on this system.
func Notify() (<-chan os.Signal, error) { return nil, errUnsupported }

// Run is not supported on this system.
func Run(Command, Control) (Result, error) { return Result{}, errUnsupported }

// Interrupt does nothing on this system.
func Interrupt(bool) {}

// Main does nothing on this system.
func Main() {}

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
func Run(Command, <-chan os.Signal, <-chan struct{}) (int, error) { return 0, errUnsupported }

package guard

import (
	"fmt"
	"time"
)

// MaxFloor is the highest ID that a store may forget: package fencedlock can issue one more.
const MaxFloor = 1<<62 - 2

// IsClockID reports whether id is a time from July 2017 until now, in microseconds since 1970.
func IsClockID(id int64, now time.Time) bool {
	return id >= 1_500_000_000_000_000 && id <= now.UnixMicro()
}

// CheckForget returns the error that invalid makes if the arguments of a Forget are out of range.
func CheckForget(age time.Duration, limit, maxLimit int, invalid func(name, reason string) error) error {
	switch {
	case age < time.Hour:
		return invalid("age", fmt.Sprintf("is %v, less than an hour", age))
	case limit < 0 || limit > maxLimit:
		return invalid("ForgetOptions.Max", fmt.Sprintf("must be from 0 to %d", maxLimit))
	}
	return nil
}

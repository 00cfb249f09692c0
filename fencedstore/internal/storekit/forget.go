package storekit

import (
	"fmt"
	"time"
)

// MaxFloor is the highest fence ID that Forget may delete. It leaves room for new fences, whose IDs
// must be above every deleted ID, but below fencedlock's limit of 1<<62.
const MaxFloor = 1<<62 - 2

// IsClockID reports whether id is a time from July 2017 until now, in microseconds since 1970.
func IsClockID(id int64, now time.Time) bool {
	return id >= 1_500_000_000_000_000 && id <= now.UnixMicro()
}

// CheckForget validates the age and limit of a Forget call. For a bad argument, it returns the
// error that the callback builds from the argument's name and the reason.
func CheckForget(age time.Duration, limit, maxLimit int, invalid func(name, reason string) error) error {
	switch {
	case age < time.Hour:
		return invalid("age", fmt.Sprintf("is %v, less than an hour", age))
	case limit < 0 || limit > maxLimit:
		return invalid("ForgetOptions.Max", fmt.Sprintf("must be from 0 to %d", maxLimit))
	}
	return nil
}

// ForgetBatch finds up to limit old marks, and deletes those that are not in use. It resumes where
// the previous batch stopped, and wraps around at the end. It returns a unique key for every mark
// that it found, and the number that it deleted.
type ForgetBatch func(limit int) (found []string, deleted int64, err error)

// ForgetUpTo calls batch until it has deleted limit marks, or finds no new ones.
//
// Callers of Forget take a count below limit to mean that nothing is left. A single batch cannot
// promise that, because it also falls short when it skips marks that are in use.
func ForgetUpTo(limit int, batch ForgetBatch) (total int64, _ error) {
	seen := map[string]bool{}
	for total < int64(limit) {
		wanted := limit - int(total)
		found, deleted, err := batch(wanted)
		total += deleted
		if err != nil || len(found) < wanted {
			return total, err
		}
		seenBefore := len(seen)
		for _, name := range found {
			seen[name] = true
		}
		if len(seen) == seenBefore {
			break
		}
	}
	return total, nil
}

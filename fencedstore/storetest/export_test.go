package storetest

import (
	"slices"
	"testing"
)

// Watch is runWithTimeout, with timeouts that a test can wait for.
var Watch = runWithTimeout

// AllCases returns the cases of Run.
func AllCases() []Case { return slices.Concat(Cases(), optionalCases()) }

// EnvOf returns the Env that Run makes of h.
func EnvOf(tb testing.TB, h Harness) Env {
	tb.Helper()
	return harnessEnv{tb, h}
}

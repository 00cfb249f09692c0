package storetest

import (
	"slices"
	"testing"
)

// Watch exports runWithTimeout, so that tests can pass short timeouts.
var Watch = runWithTimeout

// AllCases returns every case that Run runs, including the optional ones.
func AllCases() []Case { return slices.Concat(Cases(), optionalCases()) }

// EnvOf returns the Env that Run builds from h.
func EnvOf(tb testing.TB, h Harness) Env {
	tb.Helper()
	return harnessEnv{tb, h}
}

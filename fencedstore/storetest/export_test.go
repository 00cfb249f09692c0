package storetest

import (
	"slices"
	"testing"
)

// Watch exports runWithTimeout, so that tests can pass short timeouts.
var Watch = runWithTimeout

func AllCases() []Case { return slices.Concat(Cases(), optionalCases()) }

func EnvOf(tb testing.TB, h Harness) Env {
	tb.Helper()
	return harnessEnv{tb, h}
}

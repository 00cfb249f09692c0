package storetest

import (
	"slices"
	"testing"
)

var Watch = runWithTimeout

func AllCases() []Case { return slices.Concat(Cases(), optionalCases()) }

func EnvOf(tb testing.TB, h Harness) Env {
	tb.Helper()
	return harnessEnv{tb, h}
}

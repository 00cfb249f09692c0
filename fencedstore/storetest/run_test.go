package storetest_test

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/storetest"
	"github.com/fenced-go/fenced/internal/testenv"
)

func harness(e env) storetest.Harness {
	return storetest.Harness{
		New: func(testing.TB) fencedstore.Store { return e.New() },
		Reopen: func(_ testing.TB, s fencedstore.Store) fencedstore.Store {
			other, _ := e.Reopen(s)
			return other
		},
		LoseReply: func(_ testing.TB, s fencedstore.Store) fencedstore.Store {
			other, _ := e.LoseReply(s)
			return other
		},
		Parallel:   true,
		NilContext: true,
		ReadOnly:   e.readOnly,
		Interrupt:  e.interrupt,
		Forget:     e.forget,
		Check:      e.check,
	}
}

func TestRunPassesACorrectStore(t *testing.T) {
	t.Parallel()
	storetest.Run(t, harness(env{}))
}

// children are the scenarios of TestChild. Each runs in a subprocess, because some are meant to
// fail.
var children = []struct {
	name    string
	harness func() storetest.Harness
	verdict testenv.Verdict
	says    []string
}{
	{
		"wrong store",
		func() storetest.Harness {
			all := mutants()
			i := slices.IndexFunc(all, func(m mutant) bool { return m.name == "writes, then refuses" })
			return harness(env{all[i]})
		},
		testenv.Fail,
		[]string{"--- FAIL: TestChild/write-refused-changes-nothing", "The rule: A refused write has no effect at all", "--- PASS: TestChild/claim-repeats"},
	},
	{
		"no handles",
		func() storetest.Harness { return storetest.Harness{New: harness(env{}).New} },
		testenv.Pass,
		[]string{"--- SKIP: TestChild/reopen-keeps-marks", "--- SKIP: TestChild/unknown-write-converges", "--- SKIP: TestChild/nil-context-is-invalid", "the harness cannot show this", "--- PASS: TestChild/any-sequence"},
	},
	{
		"skipped case",
		func() storetest.Harness {
			h := harness(env{})
			h.Skip = map[string]string{"any-sequence": "too slow here"}
			return h
		},
		testenv.Pass,
		[]string{"--- SKIP: TestChild/any-sequence", "too slow here"},
	},
	{
		"unknown name skipped",
		func() storetest.Harness {
			h := harness(env{})
			h.Skip = map[string]string{"any-sequense": "misspelt"}
			return h
		},
		testenv.Fail,
		[]string{`Skip names "any-sequense", which is no case`},
	},
	{
		"no New",
		func() storetest.Harness { return storetest.Harness{} },
		testenv.Fail,
		[]string{"the harness has no New"},
	},
	{
		"harness gives up",
		func() storetest.Harness {
			return storetest.Harness{New: func(tb testing.TB) fencedstore.Store {
				tb.Helper()
				tb.Fatal("no server")
				return nil
			}}
		},
		testenv.Fail,
		[]string{"no server", "--- FAIL: TestChild/any-sequence"},
	},
}

const childEnv = "FENCED_STORETEST_CHILD"

func TestRunReports(t *testing.T) {
	t.Parallel()
	for _, child := range children {
		t.Run(child.name, func(t *testing.T) {
			t.Parallel()
			verdict, out := testenv.RunTest(t, "TestChild", childEnv+"="+child.name)
			if verdict != child.verdict {
				t.Errorf("got %s, want %s", verdict, child.verdict)
			}
			for _, want := range child.says {
				if !strings.Contains(out, want) {
					t.Errorf("got no %q in:\n%s", want, out)
				}
			}
		})
	}
}

func TestChild(t *testing.T) {
	for _, child := range children {
		if child.name == os.Getenv(childEnv) {
			storetest.Run(t, child.harness())
			return
		}
	}
	t.Skip("run by TestRunReports")
}

func BenchmarkToy(b *testing.B) { storetest.Bench(b, harness(env{})) }

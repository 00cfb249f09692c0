package callstack_test

import (
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"testing"

	"github.com/fenced-go/fenced/internal/callstack"
)

func below(depth int, fn func()) {
	if depth == 0 {
		fn()
		return
	}
	below(depth-1, fn)
}

func wantNumbers(t *testing.T, want ...uint) {
	t.Helper()
	if got := slices.Collect(callstack.Numbers); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestNumbersAreReadInnermostFirst(t *testing.T) {
	t.Parallel()
	for depth := range 2100 {
		for _, n := range []uint{uint(depth) + 1, math.MaxUint - uint(depth)} {
			callstack.Spell(6, func() {
				callstack.Spell(n, func() { below(depth, func() { wantNumbers(t, n, 6) }) })
			})
		}
	}
	wantNumbers(t)
}

func TestAnotherGoroutineSeesNoNumber(t *testing.T) {
	t.Parallel()
	callstack.Spell(1, func() {
		done := make(chan struct{})
		go func() {
			defer close(done)
			wantNumbers(t)
		}()
		<-done
	})
}

func TestReadingAllocatesNothing(t *testing.T) {
	callstack.Spell(5, func() {
		var last uint
		allocations := testing.AllocsPerRun(10, func() {
			for n := range callstack.Numbers {
				last = n
			}
		})
		if allocations != 0 || last != 5 {
			t.Errorf("got %v allocations and the number %d, want none and 5", allocations, last)
		}
	})
}

// spin makes Spell, and its call of fn, hot in a profile.
func spin() {}

func profileOfSpell(t *testing.T) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "cpu.pprof")
	file, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = file.Close() }()
	if err := pprof.StartCPUProfile(file); err != nil {
		t.Fatal(err)
	}
	defer pprof.StopCPUProfile()
	for n := range uint(20_000_000) {
		callstack.Spell(n%16+1, spin)
	}
	return path
}

func TestNumbersSurviveEachBuildMode(t *testing.T) {
	for _, flags := range []string{"-N -l", "-l=4", "-pgoprofile=" + profileOfSpell(t)} {
		// The flags apply only to this package and its test, so the build is quick.
		cmd := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-count=1", "-gcflags="+flags, "-run=TestNumbersAreReadInnermostFirst", ".")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", flags, err, out)
		}
	}
}

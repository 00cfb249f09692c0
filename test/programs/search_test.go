package programs_test

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestMain(m *testing.M) {
	// Silence the logs: the programs cause evictions and lost connections on purpose.
	slog.SetDefault(slog.New(slog.DiscardHandler))
	_ = mysqldriver.SetLogger(&mysqldriver.NopLogger{})
	testenv.MainWaiting(m)
}

func TestPrograms(t *testing.T) {
	for _, c := range clients {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			draw := func(d dice) program { return newGenerator(c, d).program() }
			search(t, 400, draw, newSite(t, c).check, program.simpler)
		})
	}
}

// failure describes a broken promise. The zero value means success. Two failures with the same
// symptom count as the same bug.
type failure struct {
	symptom, trace string
	isFatal        bool // no further program can run
}

// search generates and checks count programs, one per seed. It stops after three distinct failures.
func search[P any](t *testing.T, count uint64, draw func(dice) P, check func(P) failure, simpler func(P) []P) {
	t.Helper()
	if testing.Short() {
		count /= 4
	}
	first := setting(t, "FENCED_TEST_SEED", 1)
	count = setting(t, "FENCED_TEST_PROGRAMS", count)
	t.Logf("%d programs from seed %d", count, first)
	var symptoms []string
	for seed := first; seed < first+count; seed++ {
		p := draw(dice{rand.New(rand.NewPCG(seed, uint64(crc32.ChecksumIEEE([]byte(t.Name())))))})
		f := check(p)
		if f.symptom == "" || slices.Contains(symptoms, f.symptom) {
			continue
		}
		symptoms = append(symptoms, f.symptom)
		f = shrink(p, f, check, simpler)
		t.Errorf("%s\n%s\nTo repeat: FENCED_TEST_FULL=1 FENCED_TEST_SEED=%d FENCED_TEST_PROGRAMS=1 go test -C test -count=1 -run '^%s$' ./programs",
			f.symptom, f.trace, seed, strings.ReplaceAll(t.Name(), "/", "$/^"))
		if f.isFatal || len(symptoms) == 3 {
			return
		}
	}
}

// shrink returns the failure of the simplest program that still has the symptom of f.
func shrink[P any](p P, f failure, check func(P) failure, simpler func(P) []P) failure {
	if f.isFatal {
		return f
	}
	for _, q := range simpler(p) {
		if again := check(q); again.symptom == f.symptom || again.isFatal {
			return shrink(q, again, check, simpler)
		}
	}
	return f
}

// shorter returns shortened copies of list. Each copy lacks a different range of elements.
func shorter[T any](list []T) (all [][]T) {
	for n := len(list) / 2; n > 0; n /= 2 {
		for i := len(list) - n; i >= 0; i -= n {
			all = append(all, slices.Delete(slices.Clone(list), i, i+n))
		}
	}
	return all
}

func setting(t *testing.T, name string, fallback uint64) uint64 {
	t.Helper()
	value, err := strconv.ParseUint(cmp.Or(os.Getenv(name), fmt.Sprint(fallback)), 10, 64)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return value
}

// must panics on an error. Programs run outside the test's goroutine, so they cannot call t.Fatal.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

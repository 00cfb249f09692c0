package quota

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

func TestEachNameIsAllowedOnceADay(t *testing.T) {
	var n Names
	for _, step := range []struct {
		name string
		now  time.Duration
		want bool
	}{
		{"cache", 0, true},
		{"cache", time.Hour, false},
		{"billing", time.Hour, true},
		{"cache", period - 1, false},
		{"cache", period, true},
		{"cache", period + time.Hour, false},
	} {
		if got := n.Allow(step.name, step.now); got != step.want {
			t.Errorf("%s after %v: got %v, want %v", step.name, step.now, got, step.want)
		}
	}
}

func letters(i int) string {
	text := []byte(fmt.Sprint(i))
	for j := range text {
		text[j] += 'a' - '0'
	}
	return string(text)
}

func countAllowed(n *Names, names int, name func(i int) string) (allowed int) {
	for i := range names {
		if n.Allow(name(i), 0) {
			allowed++
		}
	}
	return allowed
}

func TestJobWithManyNamesLeavesWarningsForOtherJobs(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, name := range []func(i int) string{
		func(i int) string { return fmt.Sprint("order/", i) },
		func(i int) string { return fmt.Sprint("order-", i) },
		func(i int) string { return fmt.Sprint("order", i) },
		func(i int) string { return fmt.Sprint("shop:cache:", i) },
		func(i int) string { return fmt.Sprint("tenant/", i, "/cache") },
		func(i int) string { return "tenant/" + letters(i) + "/sync" },
		func(i int) string { return "shop:tenant:" + letters(i) + ":sync" },
		func(i int) string { return "user/" + letters(i) + "@example.com" },
		func(int) string { return fmt.Sprintf("%016x%016x", random.Uint64(), random.Uint64()) },
	} {
		var n Names
		if got := countAllowed(&n, 10_000, name); got != maxPerPrefix {
			t.Errorf("names such as %s: got %d warnings, want %d", name(0), got, maxPerPrefix)
		}
		for _, other := range []string{"billing", "shop:billing", "invoice/7", "invoice-7"} {
			if !n.Allow(other, 0) {
				t.Errorf("names such as %s have used up the warning for %s", name(0), other)
			}
		}
	}
}

func TestJobWithTwoVaryingWordsLeavesWarningsForOtherJobs(t *testing.T) {
	var n Names
	name := func(i int) string { return fmt.Sprint("tenant/", i%100, "/order/", i) }
	if got := countAllowed(&n, 10_000, name); got != maxPerPrefix*maxPerPrefix {
		t.Errorf("got %d warnings, want %d", got, maxPerPrefix*maxPerPrefix)
	}
	if !n.Allow("billing", 0) {
		t.Error("the warning for billing is used up")
	}
}

func TestMillionUnrelatedNamesFloodNeitherLogNorMemory(t *testing.T) {
	var n Names
	if got := countAllowed(&n, 1_000_000, letters); got != maxInTotal {
		t.Errorf("got %d warnings, want %d", got, maxInTotal)
	}
	if len(n.warned) > maxInTotal || len(n.nextWords) > maxInTotal {
		t.Errorf("%d names and %d prefixes are kept, want at most %d", len(n.warned), len(n.nextWords), maxInTotal)
	}
	if !n.Allow("billing", period) {
		t.Error("no warning is allowed on the next day")
	}
}

package wrappertest

import (
	"database/sql"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
)

// controlSteps join the operations of a random sequence into transactions and savepoints.
var controlSteps = []step{
	begin, begin, beginAt(sql.LevelRepeatableRead, false), beginAt(sql.LevelSerializable, false),
	commit, commit, commit, rollback, rollback,
	exec("SAVEPOINT a"), exec("ROLLBACK TO a"), exec("RELEASE a"),
}

func randomSteps(r *rand.Rand) (steps []step) {
	for range 8 {
		if r.IntN(2) == 0 {
			steps = append(steps, controlSteps[r.IntN(len(controlSteps))])
		}
		if op := operations[r.IntN(len(operations))]; !op.alone && !op.slow {
			steps = append(steps, op.steps...)
		}
	}
	open := 0
	for _, s := range steps {
		if s.kind == beginStep {
			open++
		}
	}
	return append(steps, slices.Repeat([]step{commit}, open)...)
}

func seed(t *testing.T) uint64 {
	t.Helper()
	text := os.Getenv("FENCED_TEST_SEED")
	if text == "" {
		return 1
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("FENCED_TEST_SEED: %v", err)
	}
	return n
}

func randomSequencesDoWhatTheyDoOnTheBareHandle(w Client) {
	seed := seed(w.T)
	w.T.Logf("FENCED_TEST_SEED=%d", seed)
	forPairs(w, func(t *testing.T, p *pair) {
		t.Helper()
		defer p.end()
		r := rand.New(rand.NewPCG(seed, 0))
		sequences := 30
		if p.brief {
			sequences = 8
		}
		for i := range sequences {
			p.administer(t, resetItems)
			if !p.compare(t, fmt.Sprintf("FENCED_TEST_SEED=%d, sequence %d", seed, i+1), randomSteps(r)) {
				if t.Failed() {
					return
				}
				p.end()
			}
		}
	})
}

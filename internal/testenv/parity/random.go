package parity

import (
	"cmp"
	"database/sql"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
)

// Random describes random sequences.
type Random struct {
	Sequences  int
	Operations []Operation
	// Statement, unless nil, returns a statement with random arguments. It is sent in a random way.
	Statement func(r *rand.Rand) Step
}

// RunRandom runs sequences that FENCED_TEST_SEED and the name of the test determine.
func (c *Comparison) RunRandom(t *testing.T, random Random) {
	t.Helper()
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("FENCED_TEST_SEED"), "1"), 10, 64)
	if err != nil {
		t.Fatalf("FENCED_TEST_SEED: %v", err)
	}
	t.Logf("FENCED_TEST_SEED=%d", seed)
	r := rand.New(rand.NewPCG(seed, uint64(crc32.ChecksumIEEE([]byte(t.Name())))))
	defer c.disconnect()
	for i := 0; i < random.Sequences && !t.Failed(); i++ {
		c.observe(t, Elsewhere(c.Reset))
		c.compare(t, fmt.Sprintf("FENCED_TEST_SEED=%d, sequence %d", seed, i+1), random.sequence(r))
	}
}

// controlSteps join the operations of a sequence into transactions and savepoints.
var controlSteps = []Step{
	Begin, Begin, BeginAt(sql.LevelRepeatableRead, false), BeginAt(sql.LevelSerializable, false),
	Commit, Commit, Commit, Rollback, Rollback,
	Exec("SAVEPOINT a"), Exec("ROLLBACK TO a"), Exec("RELEASE SAVEPOINT a"),
}

func (random Random) sequence(r *rand.Rand) (steps []Step) {
	for range 8 {
		if r.IntN(2) == 0 {
			steps = append(steps, pick(r, controlSteps...))
		}
		if op := pick(r, random.Operations...); !op.IsAlone {
			steps = append(steps, op.Steps...)
		}
	}
	for _, s := range steps {
		if s.Kind == BeginStep {
			steps = append(steps, Commit)
		}
	}
	if random.Statement != nil {
		for range 5 {
			steps = append(steps, pick(r, Pin, Unpin, Unpin))
			steps = append(steps, random.statements(r)...)
		}
	}
	return append(steps, Unpin)
}

// statements returns one statement, or a transaction of statements and savepoints.
func (random Random) statements(r *rand.Rand) []Step {
	statement := func() Step {
		s := pick(r, random.Statement(r).ways()...)
		s.MaxRows, s.OneSet = r.IntN(3), r.IntN(2) == 0
		return s
	}
	steps := []Step{statement()}
	if r.IntN(2) == 0 {
		return steps
	}
	for range r.IntN(6) {
		command := pick(r, "SAVEPOINT", "SAVEPOINT", "ROLLBACK TO", "RELEASE SAVEPOINT")
		steps = append(steps, statement(), Exec(command+pick(r, " s0", " s1")))
	}
	r.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })
	begin := BeginAt(pick(r, levels...), r.IntN(6) == 0)
	return slices.Concat([]Step{begin}, steps, []Step{pick(r, Commit, Commit, Rollback)})
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

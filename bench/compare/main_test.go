package main

import (
	"encoding/json"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

// TestMain runs the worker's main function if the experiment started this test binary as a worker.
func TestMain(m *testing.M) {
	if os.Getenv(workerEnv) != "" {
		hangUnlessFirst()
		main()
	}
	testenv.Main(m)
}

// oneFails is a marker for the test of a failing worker. If the name of the lock under test begins
// with it, one worker process fails and the others hang.
const oneFails = "one fails:"

// hangUnlessFirst lets only one worker process continue, and blocks the others until stdin is
// closed. The workers race to create a directory, whose path follows the prefix oneFails in
// w.Contender. Without that prefix, it does nothing.
func hangUnlessFirst() {
	var w world
	_ = json.Unmarshal([]byte(os.Getenv(workerEnv)), &w) // main reports invalid JSON
	path, ok := strings.CutPrefix(w.Contender, oneFails)
	if !ok {
		return
	}
	err := os.Mkdir(path, 0o700)
	if err != nil {
		_, _ = io.Copy(io.Discard, os.Stdin)
	}
}

// short returns a plan that normally takes seconds. Its time limit allows for a busy machine.
func short(seed uint64) plan { return plan{Pauses: 12, Within: 2 * time.Minute, Seed: seed} }

func tryOut(t *testing.T, c contender, seed uint64) row {
	t.Helper()
	w := world{Redis: testenv.NewRedis(t).DirectAddr(), Postgres: testenv.Database(t)}
	r, err := measure(t.Context(), c, w, short(seed))
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("seed %d: %+v", seed, r)
	if r.Pauses == 0 || r.Acknowledged == 0 {
		t.Fatalf("got %d pauses and %d writes: nothing was shown", r.Pauses, r.Acknowledged)
	}
	return r
}

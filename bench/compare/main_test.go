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

// oneFails is a prefix for a contender name that makes one worker fail and the others hang. The
// rest of the name is a path for hangUnlessFirst.
const oneFails = "one fails:"

// hangUnlessFirst does nothing unless the contender's name is oneFails plus a path. Then the
// workers race to create that directory. The winner returns, and fails on the unknown name. The
// others block until stdin is closed.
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

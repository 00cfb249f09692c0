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

func TestMain(m *testing.M) {
	if os.Getenv(workerEnv) != "" {
		hangUnlessFirst()
		main()
	}
	testenv.Main(m)
}

// oneFails is a prefix for world.Contender. It makes one worker process fail and the others hang.
const oneFails = "one fails:"

// hangUnlessFirst blocks every worker process but the first until stdin is closed. It does nothing
// unless w.Contender begins with oneFails.
func hangUnlessFirst() {
	var w world
	_ = json.Unmarshal([]byte(os.Getenv(workerEnv)), &w) // main reports invalid JSON
	path, ok := strings.CutPrefix(w.Contender, oneFails)
	if !ok {
		return
	}
	// Only the first worker can create the directory.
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

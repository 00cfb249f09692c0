package release_test

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

// What the two ends of testdata/peer print.
const (
	clientResults = `claim: <nil>
leased claim: <nil>
old claim: stale, newest 42
other holder: reused
huge ID: invalid
other's resource: forbidden
broken store: unknown
nested write: <nil>
old write: stale, newest 42
early write: not claimed
bare write: no fence`

	serverRequests = `claim 41 "h:1" "a/ü, 100%;&" leased=false limited=true
claim 42 "h:1" "a/ü, 100%;&" leased=true limited=true
claim 41 "h:1" "a/ü, 100%;&" leased=false limited=true
claim 42 "other" "a/ü, 100%;&" leased=false limited=true
claim 1 "h:1" "broken" leased=false limited=true
write outer 7 "h:1" "night" 42 "h:1" "a/ü, 100%;&"
write 41 "h:1" "a/ü, 100%;&"
write 43 "h:1" "a/ü, 100%;&"
`
)

// conversation is a command of testdata/peer's client, and what the two ends print for it.
type conversation struct{ command, results, requests string }

var (
	everyKind = conversation{"call", clientResults, serverRequests}
	// An older client understands today's answers to late failures, and repeats no request.
	lateFailures = conversation{"fail", "lost: unknown\nlate: not claimed", `write 1 "lost" "a/ü, 100%;&"
write 1 "late" "a/ü, 100%;&"
`}
	// An older service refuses fences in several headers before its handler runs.
	largeSet = conversation{"set", "large set: invalid", ""}
)

func TestServicesOfEachReleaseTalkToThoseOfToday(t *testing.T) {
	const sub = "contrib/grpcfence"
	source := filepath.Join(absRoot(t), "test/release/testdata/peer/main.go")
	today := build(t, filepath.Join(root, sub), "peer", source)
	eachRelease(t, sub, func(t *testing.T, _ release, dir string) {
		t.Helper()
		old := build(t, filepath.Join(dir, sub), "peer", source)
		for _, protocol := range []string{"http", "grpc"} {
			t.Run(protocol+" to today", func(t *testing.T) { talk(t, protocol, old, today, everyKind) })
			t.Run(protocol+" from today", func(t *testing.T) { talk(t, protocol, today, old, everyKind) })
			t.Run(protocol+" failures at today", func(t *testing.T) { talk(t, protocol, old, today, lateFailures) })
			t.Run(protocol+" set from today", func(t *testing.T) { talk(t, protocol, today, old, largeSet) })
		}
	})
}

func talk(t *testing.T, protocol, client, server string, c conversation) {
	t.Helper()
	p := testenv.Start(t, exec.CommandContext(t.Context(), server, "serve", protocol))
	testenv.Eventually(t, time.Minute, "the server listens", func() bool { return strings.Contains(p.Output(), "\n") })
	addr, _, _ := strings.Cut(p.Output(), "\n")
	if got := run(t, ".", client, c.command, protocol, addr); got != c.results {
		t.Errorf("the client got:\n%s\nwant:\n%s", got, c.results)
	}
	p.Kill(t)
	<-p.Exited()
	if got := strings.TrimPrefix(p.Output(), addr+"\n"); got != c.requests {
		t.Errorf("the server got:\n%swant:\n%s", got, c.requests)
	}
}

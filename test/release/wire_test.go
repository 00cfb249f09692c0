package release_test

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

// The expected output of testdata/peer's client and server.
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

// conversation is a client command of testdata/peer, with the expected output of client and server.
type conversation struct{ command, results, requests string }

var (
	everyKind = conversation{"call", clientResults, serverRequests}
	// These writes fail after the handler has started. An older client must understand the errors,
	// and must not retry.
	lateFailures = conversation{"fail", "lost: unknown\nlate: not claimed", `write 1 "lost" "a/ü, 100%;&"
write 1 "late" "a/ü, 100%;&"
`}
	largeSet     = conversation{"set", "large set: not claimed", largeSetRequest()}
	acknowledged = conversation{"ack", "write: <nil>", `claim 41 "h:1" "a/ü, 100%;&" leased=false limited=true
write 41 "h:1" "a/ü, 100%;&"
`}
	// The next two apply to a 0.2.0 server. It rejects fences that span several headers, and never
	// acknowledges a write.
	refusedSet     = conversation{"set", "large set: invalid", ""}
	unacknowledged = conversation{"ack", "write: unknown", acknowledged.requests}
)

func largeSetRequest() string {
	var others strings.Builder
	for i := range 100 {
		fmt.Fprintf(&others, ` 1 "h" "%0100d"`, i)
	}
	return "write" + others.String() + ` 1 "h" "a/ü, 100%;&"` + "\n"
}

func TestServicesOfEachReleaseTalkToThoseOfToday(t *testing.T) {
	const sub = "contrib/grpcfence"
	peer := filepath.Join(absRoot(t), "test/release/testdata/peer")
	sources := []string{filepath.Join(peer, "main.go"), filepath.Join(peer, "v3.go")}
	today := build(t, filepath.Join(root, sub), "peer", sources...)
	eachRelease(t, sub, func(t *testing.T, r release) {
		t.Helper()
		files := sources
		toToday := []conversation{everyKind, lateFailures, largeSet, acknowledged}
		fromToday := toToday
		if r.number < 3 {
			files = sources[:1]
			toToday = []conversation{everyKind, lateFailures}
			fromToday = []conversation{everyKind, refusedSet, unacknowledged}
		}
		old := build(t, filepath.Join(r.checkout(t), sub), "peer", files...)
		for _, protocol := range []string{"http", "grpc"} {
			for _, c := range toToday {
				t.Run(protocol+" "+c.command+" to today", func(t *testing.T) { talk(t, protocol, old, today, c) })
			}
			for _, c := range fromToday {
				t.Run(protocol+" "+c.command+" from today", func(t *testing.T) { talk(t, protocol, today, old, c) })
			}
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

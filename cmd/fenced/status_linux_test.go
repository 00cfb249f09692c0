package main

import (
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestStatusShowsHolderWaitersAndSessions(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	holder := s.start("fenced run job --label first -- "+openTransaction, "ready")
	waiter := s.start("fenced run job -- true", "waiting")
	s.want("until fenced status job --json | jq -e '.waiters == 1 and .fence == .mark.id and .ttl_ms > 0'; do sleep .05; done", 0, "true")
	s.want("fenced status job", 0, `holder +first.*waiters +1.*session +pid \d+, application "psql", idle in transaction, open for \S+\n$`)
	s.want("fenced list j; fenced list x", 0, "^NAME.*\njob +held .* 1  first\nNAME[^\n]*\n$")
	s.want("{ fenced list --json; fenced status job; } | grep -cE '[0-9a-f]{32}'", 1, "^0\n$")
	s.want("fenced __complete status j; fenced __complete status --redis $FENCED_REDIS j", 0, "^job\n.*\njob\n")

	for _, line := range []string{"fenced evict job", "echo n | " + releaseJob, "fenced raise", "echo | fenced forget"} {
		s.want(line, 1, `This .*Go ahead.*nothing was changed`)
	}
	s.want("fenced release job --fence 1 --yes", 1, "not held by fence 1,")
	s.want("echo ' Yes' | fenced evict job && fenced evict other", 0, "psql.*Sessions ended: 1 .*No transaction")
	s.want(releaseJob+" -y && touch go", 0, "first.*Released")
	s.wantExit(waiter, 0, "")
	s.wantExit(holder, 76, "released by force")
}

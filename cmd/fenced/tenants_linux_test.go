package main

import (
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
	migrations "github.com/fenced-go/fenced/migrations/mysql"
)

func TestMySQLTenantsNeedNamesOfTheirOwn(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	server := testenv.SharedMySQL(t)
	for _, tenant := range []string{"north", "south"} {
		db := server.NewDatabase(t)
		server.Do(t, db, migrations.UpSQL())
		s.env = append(s.env, tenant+"="+server.DirectDSN(db))
	}
	loop := func(name string) string {
		return `for tenant in north south; do fenced run ` + name + ` -q --once day --mysql "${!tenant}" -- echo $tenant 2>/dev/null; done`
	}
	s.want(loop("billing"), 0, "^north\n$")
	s.want(loop("billing/$tenant"), 0, "^north\nsouth\n$")
}

func TestMissingClaimNamesNoGoOption(t *testing.T) {
	t.Parallel()
	text := describe(&fencedstore.NotClaimedError{Fence: fencedstore.Fence{Resource: "job", ID: 1}})
	if goWords.MatchString(text) || !strings.HasSuffix(text, "was the database restored?") {
		t.Errorf("got %q, want a question about a restore, and no names of Go", text)
	}
}

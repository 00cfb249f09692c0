package main

import (
	"strings"
	"testing"

	"github.com/fenced-go/fenced/bench/internal/database"
	"github.com/fenced-go/fenced/internal/testenv"
)

// This checks that the "policy" benchmark really runs its row-level security policy. If Postgres
// skipped the policy, the benchmark would look too fast.
func TestPolicyRefusesAnOlderFence(t *testing.T) {
	server := testenv.NewPostgres(t)
	url := server.DirectURL("postgres")
	if err := database.Prepare(t.Context(), url, tables); err != nil {
		t.Fatal(err)
	}
	b, err := connect(t.Context(), url, 1, false)
	if err != nil {
		t.Fatal(err)
	}
	defer b.close()
	if err := b.policy(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	var rows int
	if err := b.pool.QueryRow(t.Context(), "SELECT count(*) FROM walled_account WHERE balance = 1").Scan(&rows); err != nil || rows != 1 {
		t.Errorf("%d rows changed (%v)", rows, err)
	}
	b.fence.ID-- // simulate a stale holder
	if err := b.policy(t.Context(), 0); err == nil || !strings.Contains(err.Error(), "stale") {
		t.Errorf("an older fence: %v", err)
	}
}

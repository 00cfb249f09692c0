package demo

import (
	"strings"
	"testing"
	"time"
)

func TestTimelineFits80ColumnsWithWholeFenceIDs(t *testing.T) {
	const older, newer = 1798676421000001, 1798676421000002
	var out strings.Builder
	tl := &timeline{w: &out, began: time.Now().Add(-2 * time.Minute)}
	tl.title(config{accounts: 10_000, workers: 32, ttl: time.Minute}, strings.Repeat("Redis is at a long address. ", 5))
	kinds := []kind{stalled, finished, refused, fileRefused, failed, ended}
	for _, k := range kinds {
		tl.event(event{32, step{Kind: k, Fence: older, Account: 10_000, Billed: 10_000, Err: "the fence is stale: the store has fence 1798676421000002", Newest: newer}})
	}
	tl.audit(audit{Accounts: 10_000, Invoices: 16_667, Duplicates: 6667, Emails: 16_667, Statements: 1000}, 1, 1)

	checkWidth(t, out.String())
	if got := strings.Count(out.String(), " 1798676421000001\n"); got != len(kinds) {
		t.Errorf("got the holder's ID %d times, want %d:\n%s", got, len(kinds), &out)
	}
	if got := strings.Count(out.String(), "1798676421000002"); got != 4 {
		t.Errorf("got the successor's ID %d times, want it in each of 4 errors:\n%s", got, &out)
	}
}

package wrappertest

import (
	"context"
	"strconv"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

func fullLockTableIsReported(shared Client) {
	t := shared.T
	server := testenv.NewPostgres(t, "-c", "max_connections=20", "-c", "max_locks_per_transaction=10")
	url := server.DirectURL(testdb.New(t, server))
	set := make([]fencedstore.Tenure, 10_000)
	for i := range set {
		set[i].Fence = fencedstore.Fence{Resource: strconv.Itoa(i), ID: 1, Holder: "h"}
	}
	const claimAll = "INSERT INTO fencedstore.fence SELECT n, 1, sha256('h'), now() FROM generate_series(0, 9999) n"
	w := Open(t, shared.Driver, url, false)
	check(t, w.Exec(t.Context(), claimAll))
	run := func(ctx context.Context) error { return w.Exec(ctx, "SELECT 1") }
	w.Want("all fences", run(fencedstore.WithTenures(t.Context(), set...)), fencedpg.ErrLockTableFull)
	w.Want("fewer fences", run(fencedstore.WithTenures(t.Context(), set[:100]...)), nil)
}

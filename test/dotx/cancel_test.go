package dotx_test

import (
	"context"
	"errors"
	"strconv"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// Postgres postpones a cancel request while it commits. If it logs the statement's duration, it
// raises the cancellation afterwards.
func TestCancelRequestDuringACommitIsNoCertainFailure(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	server := testenv.NewPostgres(t, "-c", "fsync=on", "-c", "synchronous_commit=on", "-c", "log_min_duration_statement=0",
		"-c", "commit_delay=100000", "-c", "commit_siblings=0")
	s := newSiteOn(t, server)
	const cancelCommit = `DO $$ BEGIN FOR i IN 1..500 LOOP
		PERFORM pg_stat_clear_snapshot(), pg_sleep(0.002);
		PERFORM pg_cancel_backend(pid) FROM pg_stat_activity
			WHERE state = 'active' AND lower(query) = 'commit' AND query_start < clock_timestamp() - interval '20 ms';
		EXIT WHEN FOUND;
	END LOOP; END $$`
	want := 100
	for _, w := range postgresWays {
		result := make(chan error, 1)
		wrote := make(chan struct{})
		c := s.open(t, w, config{})
		go func() {
			result <- c.doTx(t.Context(), one, func(ctx context.Context, tx handle) error {
				defer close(wrote)
				return tx.exec(ctx, deposit)
			})
		}()
		<-wrote
		s.query(t, cancelCommit)
		err := <-result
		if s.query(t, balance) == strconv.Itoa(want) {
			continue // the request came before the commit
		}
		want++
		if err != nil && !errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Errorf("%s: got %v for a transaction that has committed", w, err)
		}
	}
}

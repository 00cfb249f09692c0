package unsafedesigns_test

import (
	"strconv"
	"testing"

	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgtest"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestClaimWithSynchronousCommitOffIsTakenBackByACrash(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	pg := pgtest.NewLazyServer(t)
	// Postgres sometimes flushes the WAL in the background, so it may take several crashes
	// to lose a claim.
	lost := false
	for id := int64(5); !lost && id < 15; id++ {
		pg.Do(t, "postgres", "checkpoint")
		pg.Do(t, "postgres", "update naive set fence_id = "+strconv.FormatInt(id, 10))
		pg.Kill(t)
		pg.Start(t)
		lost = pg.Do(t, "postgres", "select fence_id from naive")[0][0] != strconv.FormatInt(id, 10)
	}
	if !lost {
		t.Error("naive: no claim was lost in ten crashes")
	}

	s := pgtest.NewStore(t, pgtest.OpenPool(t, pg.DirectURL("postgres")), nil)
	f := pgtest.Claim(t, s, "r", 5)
	pg.Kill(t)
	pg.Start(t)
	s = pgtest.NewStore(t, pgtest.OpenPool(t, pg.DirectURL("postgres")), nil)
	if _, err := s.Exec(t.Context(), f, "select"); err != nil {
		t.Errorf("the claim is lost: %v", err)
	}
}

// A claim commits on the primary, but its wait for the standby is cancelled. The naive retry has
// nothing to write, so it reports success without waiting for the standby.
func TestRepeatedClaimThatDoesNotWriteDoesNotWaitForTheStandby(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	pg := pgtest.NewSynchronousServer(t) // its standby never connects
	url := pg.DirectURL("postgres")
	look := pgtest.OpenPool(t, url)
	pgtest.Exec(t, look, "create table naive (resource text primary key, fence_id bigint); insert into naive values ('r', 4)")
	pool := pgtest.OpenPool(t, url, pgtest.Setting("synchronous_commit", "on"))
	const naive = "do $$ begin if (select fence_id from naive) < 5 then update naive set fence_id = 5; end if; end $$"
	claim := func() error { _, err := pool.Exec(t.Context(), naive); return err }
	if err := pgtest.CancelStandbyWait(t, look, claim); err != nil {
		t.Fatalf("naive: %v, want success with a warning", err)
	}
	if err := claim(); err != nil { // writes nothing, so it returns without the standby
		t.Errorf("naive: %v", err)
	}

	s, f := pgtest.NewStore(t, pool, nil), pgtest.NewFence("r", 5)
	for range 3 {
		if err := pgtest.CancelStandbyWait(t, look, func() error { return s.Claim(t.Context(), f) }); err != nil {
			t.Errorf("claim on a connection that does not watch: %v, want success with a warning", err)
		}
	}
}

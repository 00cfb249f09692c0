package silence_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// These tests check that fenced's timeouts affect neither calls without a fence nor calls to a
// responsive server.

// The reply to COMMIT is delayed, and the context is cancelled. The transaction has no fence, so
// the wrapper must keep waiting for the reply, as the bare driver does.
func TestCommitWithoutAFenceWaitsAsOnTheBareDriver(t *testing.T) {
	slow(t)
	for _, k := range []kind{libPQApart, mysqlApart} {
		for _, handle := range []string{"wrapped", "bare"} {
			t.Run(k.name+"/"+handle, func(t *testing.T) {
				t.Parallel()
				s := sharedSite(t, k)
				proxy, c := s.prepare(t, k, jobs[0])
				if handle == "bare" {
					c = &client{db: c.claimDB, param: c.param}
				}
				began, heal := silenceAt(t, proxy, lostReply, isCommit)
				name := rand.Text()
				result := cancelAt(t, began, func(ctx context.Context) error { return transaction(ctx, c, name) })
				wantRunning(t, result, grace+time.Second)
				heal()
				must(t, await(t, result))
				s.wantTrue(t, name, nil)
			})
		}
	}
}

func TestFinishedCallsLeaveTheirConnectionAlone(t *testing.T) {
	forEach(t, func(t *testing.T, _ site, _ *testenv.Proxy, c *client) {
		t.Helper()
		for _, j := range jobs {
			ctx, cancel := context.WithCancel(t.Context())
			err := j.run(ctx, c, rand.Text())
			cancel()
			if !errors.Is(err, errChangedMind) {
				must(t, err)
			}
		}
		// Each job finished before its context was cancelled, so the library must not close its
		// connection later. Keep every connection busy past the grace period to check that.
		var sleepers []<-chan error
		for range c.db.Stats().Idle {
			tx, err := c.db.BeginTx(t.Context(), nil)
			must(t, err)
			sleepers = append(sleepers, start(func() error {
				_, err := tx.ExecContext(t.Context(), "SELECT pg_sleep($1)", (grace + time.Second).Seconds())
				return errors.Join(err, tx.Commit())
			}))
		}
		if len(sleepers) == 0 {
			t.Error("the pool has no connection left")
		}
		for _, result := range sleepers {
			must(t, await(t, result))
		}
	}, libPQ, bunDriver)
}

func TestRowsWithoutAFenceAreWholeAfterAPrepareWithOne(t *testing.T) {
	const many = "SELECT repeat('x', 10000) FROM " + digits + " a, " + digits + " b, " + digits + " c"
	forEach(t, func(t *testing.T, _ site, _ *testenv.Proxy, c *client) {
		t.Helper()
		var count int
		must(t, c.inSQLTx(t.Context(), func(tx *sql.Tx) error {
			must(t, c.locker.Do(t.Context(), rand.Text(), nil, func(ctx context.Context, _ fencedstore.Fence) error {
				_, err := tx.PrepareContext(ctx, c.insertSQL()) //nolint:sqlclosecheck // the transaction closes it
				return err
			}))
			rows, err := tx.QueryContext(context.Background(), many)
			must(t, err)
			defer func() { _ = rows.Close() }()
			for rows.Next() {
				count++
			}
			return rows.Err()
		}))
		if count != 8*8*8 {
			t.Errorf("got %d rows, want %d", count, 8*8*8)
		}
	}, pgxDriver, mysqlDriver)
}

func TestSessionWithoutAFenceSurvivesASlowCloseOfALocksStatement(t *testing.T) {
	forEach(t, func(t *testing.T, _ site, proxy *testenv.Proxy, c *client) {
		t.Helper()
		conn, err := c.db.Conn(t.Context())
		must(t, err)
		defer func() { _ = conn.Close() }()
		var stmt *sql.Stmt
		must(t, c.locker.Do(t.Context(), rand.Text(), nil, func(ctx context.Context, _ fencedstore.Fence) (err error) {
			stmt, err = conn.PrepareContext(ctx, c.insertSQL()) //nolint:sqlclosecheck // it is closed below
			return err
		}))
		proxy.Cut()
		closed := start(stmt.Close)
		wantRunning(t, closed, grace+time.Second)
		proxy.Heal()
		must(t, await(t, closed))
		must(t, conn.PingContext(t.Context()))
	}, libPQ, bunDriver)
}

// The query fails at its second row, which Scan never reads. The wrapper must return that error.
// Skipping the row with the MySQL driver's NextResultSet would make Close hang.
func TestErrorAmongUnreadRowsOfMySQLIsReturned(t *testing.T) {
	const failsLater = "SELECT (SELECT 1 UNION SELECT n) FROM (SELECT 1 AS n UNION SELECT 2) t"
	forEach(t, func(t *testing.T, _ site, _ *testenv.Proxy, c *client) {
		t.Helper()
		read := underDo(func(ctx context.Context, c *client, _ string) error {
			return c.inSQLTx(ctx, func(tx *sql.Tx) error { return tx.QueryRowContext(ctx, failsLater).Scan(new(int)) })
		})
		err := await(t, start(func() error { return read(t.Context(), c, rand.Text()) }))
		wantError(t, err, &mysqldriver.MySQLError{Number: 1242})
	}, mysqlDriver)
}

package silence_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

func slow(t *testing.T) {
	t.Helper()
	testenv.SkipIfShort(t)
	t.Parallel()
}

// forEach runs test once for each kind of client, connected through a proxy.
func forEach(t *testing.T, test func(*testing.T, site, *testenv.Proxy, *client), kinds ...kind) {
	t.Helper()
	slow(t)
	for _, k := range kinds {
		t.Run(k.name, func(t *testing.T) {
			t.Parallel()
			s := sharedSite(t, k)
			proxy, c := s.prepare(t, k, jobs[0])
			test(t, s, proxy, c)
		})
	}
}

func sharedSite(t *testing.T, k kind) site {
	t.Helper()
	if k.onMySQL {
		return newMySQLSiteOn(t, testenv.SharedMySQL(t))
	}
	server := testenv.SharedPostgres(t)
	return newPostgresSiteOn(t, server, testdb.New(t, server))
}

func isCommit(request []byte) bool { return bytes.Contains(request, []byte("COMMIT")) }

func wantError(t *testing.T, err error, want ...error) {
	t.Helper()
	for _, class := range want {
		if !errors.Is(err, class) {
			t.Errorf("got %v, want %v", err, class)
		}
	}
}

func cancelAt(t *testing.T, began <-chan struct{}, call func(context.Context) error) <-chan error {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	result := start(func() error {
		defer cancel()
		return call(ctx)
	})
	cancelSoonAfter(ctx, began, cancel)
	return result
}

func wantRunning(t *testing.T, result <-chan error, d time.Duration) {
	t.Helper()
	select {
	case err := <-result:
		t.Fatalf("the call has returned %v, want it to wait for the server", err)
	case <-time.After(d):
	}
}

func TestSlowCommitWithinTheGraceSucceeds(t *testing.T) {
	forEach(t, func(t *testing.T, s site, proxy *testenv.Proxy, c *client) {
		t.Helper()
		began, heal := silenceAt(t, proxy, lostReply, isCommit)
		name := rand.Text()
		result := cancelAt(t, began, func(ctx context.Context) error { return underDo(transaction)(ctx, c, name) })
		wantRunning(t, result, grace/5)
		heal()
		must(t, await(t, result))
		s.wantTrue(t, name, nil)
	}, mysqlDriver, bunDriver)
}

func TestCommitBeyondTheGraceIsUnknown(t *testing.T) {
	forEach(t, func(t *testing.T, s site, proxy *testenv.Proxy, c *client) {
		t.Helper()
		silenceAt(t, proxy, lostReply, isCommit)
		ctx, cancel := context.WithTimeout(t.Context(), grace)
		defer cancel()
		name := rand.Text()
		err := await(t, start(func() error { return underDo(transaction)(ctx, c, name) }))
		wantError(t, err, fencedstore.ErrUnknownOutcome, context.DeadlineExceeded)
		s.wantFree(t, name)
		if !s.hasWrite(t, name) {
			t.Error("the row is missing, although the server got the COMMIT")
		}
	}, mysqlDriver, libPQ, bunDriver)
}

func TestStatementEndsAfterItsOwnDeadline(t *testing.T) {
	forEach(t, func(t *testing.T, s site, proxy *testenv.Proxy, c *client) {
		t.Helper()
		name := rand.Text()
		insert := func(ctx context.Context, c *client, name string) error {
			return c.inSQLTx(ctx, func(tx *sql.Tx) error {
				proxy.Cut()
				ctx, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				_, err := tx.ExecContext(ctx, c.insertSQL(), name)
				return err
			})
		}
		err := await(t, start(func() error { return underDo(insert)(t.Context(), c, name) }))
		if err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Errorf("got %v, want a certain failure", err)
		}
		s.wantFree(t, name)
	}, pgxDriver, libPQ, bunDriver, mysqlDriver)
}

// digits is a subquery that returns eight rows.
const digits = "(SELECT 1 AS n UNION SELECT 2 UNION SELECT 3 UNION SELECT 4 UNION SELECT 5 UNION SELECT 6 UNION SELECT 7 UNION SELECT 8)"

func TestLargeResultThatStopsEnds(t *testing.T) {
	slow(t)
	// The result has 64 MB, so that it cannot fit into the socket buffers.
	const large = "SELECT repeat('x', 1000000) FROM " + digits + " a, " + digits + " b"
	for readsOn, kinds := range map[bool][]kind{
		true: {pgxDriver, libPQ, bunDriver, mysqlDriver},
		// The MySQL driver is left out: its Rows.Close is documented to block here.
		false: {pgxDriver, libPQ, bunDriver},
	} {
		t.Run("reads on: "+strconv.FormatBool(readsOn), func(t *testing.T) {
			forEach(t, func(t *testing.T, s site, proxy *testenv.Proxy, c *client) {
				t.Helper()
				began := make(chan struct{})
				read := func(ctx context.Context, c *client, _ string) error {
					return c.inSQLTx(ctx, func(tx *sql.Tx) error {
						rows, err := tx.QueryContext(ctx, large)
						if err != nil {
							return err
						}
						defer func() { _ = rows.Close() }()
						hasRow := rows.Next()
						proxy.Cut()
						close(began)
						for hasRow && readsOn {
							hasRow = rows.Next()
						}
						return errors.Join(rows.Close(), rows.Err())
					})
				}
				name := rand.Text()
				result := cancelAt(t, began, func(ctx context.Context) error { return underDo(read)(ctx, c, name) })
				wantError(t, await(t, result), context.Canceled)
				s.wantFree(t, name)
			}, kinds...)
		})
	}
}

// A statement fails, and then the server stops answering. The next call first asks the server
// whether a transaction is still open. That query must not hang.
func TestCallsEndAfterAFailedCallWithoutAFence(t *testing.T) {
	slow(t)
	for _, silentFor := range []string{"the claim", "the statement"} {
		t.Run(silentFor, func(t *testing.T) {
			forEach(t, func(t *testing.T, s site, proxy *testenv.Proxy, c *client) {
				t.Helper()
				began := make(chan struct{})
				failAndCut := func(now string) {
					if now == silentFor {
						_, _ = c.db.ExecContext(t.Context(), "VACUUM missing")
						proxy.Cut()
						close(began)
					}
				}
				name := rand.Text()
				result := cancelAt(t, began, func(ctx context.Context) error {
					failAndCut("the claim")
					return c.locker.Do(ctx, name, nil, func(ctx context.Context, _ fencedstore.Fence) error {
						failAndCut("the statement")
						return statements(ctx, c, name)
					})
				})
				wantError(t, await(t, result), context.Canceled)
				s.wantFree(t, name)
			}, libPQ, bunDriver)
		})
	}
}

func TestPrepareWithoutAContextReportsTheDeadlineOfItsTransaction(t *testing.T) {
	forEach(t, func(t *testing.T, _ site, proxy *testenv.Proxy, c *client) {
		t.Helper()
		prepare := underDo(func(ctx context.Context, c *client, _ string) error {
			return c.inSQLTx(ctx, func(tx *sql.Tx) error {
				proxy.Cut()
				_, err := tx.PrepareContext(context.Background(), c.insertSQL()) //nolint:sqlclosecheck // the transaction closes it
				return err
			})
		})
		ctx, cancel := context.WithTimeout(t.Context(), grace)
		defer cancel()
		wantError(t, await(t, start(func() error { return prepare(ctx, c, rand.Text()) })), context.DeadlineExceeded)
	}, pgxDriver, libPQ, mysqlDriver)
}

// The wrapper cannot interrupt lib/pq while it opens a connection. If the server stops answering
// then, lib/pq's connect_timeout must end the call.
func TestConnectTimeoutLimitsNewConnectionsOfLibpq(t *testing.T) {
	slow(t)
	for waitsFor, call := range map[string]func(context.Context, *client, func()) error{
		"a login": func(ctx context.Context, c *client, cut func()) error {
			c.db.SetMaxIdleConns(0)
			cut()
			return statements(ctx, c, "unwritten")
		},
		"the cancel request of a prepared statement with its own context": func(ctx context.Context, c *client, cut func()) error {
			return c.inSQLTx(ctx, func(tx *sql.Tx) error {
				stmt, err := tx.PrepareContext(ctx, c.insertSQL())
				if err != nil {
					return err
				}
				defer func() { _ = stmt.Close() }()
				cut()
				ctx, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				_, err = stmt.ExecContext(ctx, "unwritten")
				return err
			})
		},
	} {
		t.Run(waitsFor, func(t *testing.T) {
			t.Parallel()
			s := sharedSite(t, libPQ)
			s.address += "&connect_timeout=5"
			proxy, c := s.prepare(t, libPQ, jobs[0])
			name := rand.Text()
			job := underDo(func(ctx context.Context, c *client, _ string) error { return call(ctx, c, proxy.Cut) })
			err := await(t, start(func() error { return job(t.Context(), c, name) }))
			if err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) {
				t.Errorf("got %v, want a certain failure", err)
			}
			s.wantFree(t, name)
		})
	}
}

// The cancel request reaches Postgres too early, so Postgres ignores it, and lib/pq sends no other.
// The call then waits for a missing standby, and must still return.
func TestWaitForAStalledStandbyEndsAfterALostCancelRequest(t *testing.T) {
	slow(t)
	isBind := func(request []byte) bool { return request[0] == 'B' }
	for message, matches := range map[string]func([]byte) bool{"Bind of the claim": isBind, "COMMIT": isCommit} {
		t.Run(message, func(t *testing.T) {
			t.Parallel()
			server := testenv.NewPostgres(t)
			testdb.Migrate(t, server.DirectURL("postgres"))
			s := newPostgresSiteOn(t, server, "postgres")
			proxy, c := s.prepare(t, libPQ, jobs[0])
			began, deliver := silenceAt(t, proxy, stuckConnection, matches)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			name := rand.Text()
			result := start(func() error { return underDo(transaction)(ctx, c, name) })
			<-began
			requireStandby(t, server, "absent")

			cancelled, deliverCancel := silenceAt(t, proxy, stuckConnection, func([]byte) bool { return true })
			cancel()
			<-cancelled
			deliverCancel()
			// Give the server time to receive and ignore the cancel request.
			wantRunning(t, result, grace/10)
			deliver()
			err := await(t, result)
			wantError(t, err, context.Canceled)
			if hasRun := message == "COMMIT"; errors.Is(err, fencedstore.ErrUnknownOutcome) != hasRun {
				t.Errorf("got %v, want ErrUnknownOutcome: %v", err, hasRun)
			}
			requireStandby(t, server, "")
			s.wantFree(t, name)
		})
	}
}

// requireStandby makes commits wait for the named synchronous standby. "" turns that off.
func requireStandby(t *testing.T, server *testenv.Postgres, name string) {
	t.Helper()
	server.Do(t, "", fmt.Sprintf("ALTER SYSTEM SET synchronous_standby_names = '%s'", name))
	server.Do(t, "", "SELECT pg_reload_conf()")
	testenv.Eventually(t, patience, "the setting applies", func() bool { return server.Do(t, "", "SHOW synchronous_standby_names")[0][0] == name })
}

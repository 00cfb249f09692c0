package faults_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/lib/pq"

	"github.com/fenced-go/fenced/internal/testenv/testdb"
	"github.com/fenced-go/fenced/test/faults"
)

// With a SQL store, the table "register" has the current values, and the table "journal" logs each
// accepted write. A write locks its resource's row in "register", so that resource's writes are
// logged in commit order.

// Settings of the SQL stores. The timeouts are short, to match the short TTLs and faults.
const (
	maxConns    = 6
	lockTimeout = 2 * time.Second
	evictAfter  = 50 * time.Millisecond
)

type sqlServer interface {
	Do(tb testing.TB, db, sql string) [][]string
}

func (r *faultRun) tables(server sqlServer, db, schema string) {
	r.Helper()
	server.Do(r, db, schema)
	for _, name := range r.names() {
		server.Do(r, db, fmt.Sprintf("INSERT INTO register VALUES ('%s', '', 0)", name))
	}
}

func writeArgs(o *faults.Op) []any { return []any{o.Resource, o.Value, o.Saw, o.Fence, o.Holder} }

// linger sleeps briefly before and after write. That keeps the caller's transaction open, so that
// other holders' claims sometimes have to wait for it.
func linger(ctx context.Context, write func() error) error {
	const longest = faultTTL / 10
	rest(ctx, rand.N(longest))
	err := write()
	rest(ctx, rand.N(longest))
	return err
}

// isDuplicate reports whether a write has failed because the journal already has its value.
func isDuplicate(err error) bool {
	if e, ok := errors.AsType[*pq.Error](err); ok {
		return e.Code == "23505" // unique_violation
	}
	if e, ok := errors.AsType[*mysqldriver.MySQLError](err); ok {
		return e.Number == 1062 // ER_DUP_ENTRY
	}
	return testdb.IsDuplicate(err)
}

// journal reads the writes that the database has accepted, in order, from the table "journal".
func journal(t *testing.T, server sqlServer, db string) faults.Account {
	t.Helper()
	account := faults.Account{}
	for _, row := range server.Do(t, db, "SELECT resource, value, saw, fence_id, holder, version FROM journal ORDER BY resource, version") {
		fence, err := strconv.ParseInt(row[3], 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		list := append(account[row[0]], faults.Accepted{Value: row[1], Saw: row[2], Fence: fence, Holder: row[4]})
		account[row[0]] = list
		if strconv.Itoa(len(list)) != row[5] {
			t.Errorf("the journal of %s goes from version %d to %s: an accepted write is gone", row[0], len(list)-1, row[5])
		}
	}
	return account
}

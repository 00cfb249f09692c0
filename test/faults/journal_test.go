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

// A SQL database keeps the values in the table register, and each accepted write in the table
// journal. The row lock of the value gives the journal its order.

// Settings of the SQL stores, scaled down with the leases and pauses.
const (
	maxConns    = 6
	lockTimeout = 2 * time.Second
	evictAfter  = 50 * time.Millisecond
)

// sqlServer is a Postgres or a MySQL.
type sqlServer interface {
	Do(tb testing.TB, db, sql string) [][]string
}

// tables runs schema, which makes both tables, and adds a row for each resource.
func (r *faultRun) tables(server sqlServer, db, schema string) {
	r.Helper()
	server.Do(r, db, schema)
	for _, name := range r.names() {
		server.Do(r, db, fmt.Sprintf("INSERT INTO register VALUES ('%s', '', 0)", name))
	}
}

// writeArgs returns the arguments of the statement that writes o.
func writeArgs(o *faults.Op) []any { return []any{o.Resource, o.Value, o.Saw, o.Fence, o.Holder} }

// linger keeps a transaction open before and after its write. A claim that comes meanwhile has
// to wait.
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

// journal is the store's own account.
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

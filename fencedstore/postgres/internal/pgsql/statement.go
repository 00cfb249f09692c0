// Package pgsql has the text of every statement that uses the schema fencedstore, and encodes the
// arguments. It sends nothing.
//
// Conventions:
//   - A timeout of 0 means no timeout.
//   - Every parameter is cast, so that its type is the same in any SQL and any pgx exec mode.
//   - The holder's secret is always a parameter, to keep it out of pg_stat_activity and
//     pg_stat_statements. This does not help in pgx's simple protocol, which inlines parameters.
package pgsql

import "time"

// Statement is a parameterized statement that can be sent through either pgx or database/sql.
type Statement struct {
	SQL  string
	Args []any
}

func statement(sql string, args ...any) Statement { return Statement{sql, args} }

// Statements about the session and its transaction.
const (
	// MarkTx tags an unguarded transaction, so that SameTx can later tell whether it is still open.
	// In a guarded transaction, the guard leaves an equivalent tag.
	MarkTx = "select set_config('fencedstore.marked', 'on', true)"
	// SameTx is a query that checks that the session is still in the transaction that ran the guard
	// or MarkTx. Both leave a transaction-local setting, which a COMMIT or ROLLBACK clears. A guard that
	// has skipped all its fences leaves only fencedstore.required.
	SameTx = "select concat(current_setting('fencedstore.shown', true), current_setting('fencedstore.marked', true)," +
		" current_setting('fencedstore.required', true)) <> ''"
	// InTransaction returns a row if a transaction was already open. It tests whether the
	// transaction's start, now(), differs from the statement's start.
	//
	// Send it as an Exec without arguments. That makes every driver use the simple protocol, which
	// the test needs.
	InTransaction = "select where pg_catalog.now() <> pg_catalog.statement_timestamp()"
	// RequireWritable fails if the session is read-only.
	RequireWritable = "do $$ begin if current_setting('transaction_read_only')::bool then raise read_only_sql_transaction; end if; end $$"
)

// Durable is an always-true SQL condition with a side effect: it raises synchronous_commit to at
// least "on" for the transaction, as fencedstore.claim does.
const Durable = "set_config('synchronous_commit', case when current_setting('synchronous_commit') in ('off', 'local', 'remote_write')" +
	" then 'on' else current_setting('synchronous_commit') end, true) is not null"

const ifStandby = " where current_setting('synchronous_standby_names') <> '' and " + Durable

// HasStandby returns a row if commits wait for a synchronous standby.
const HasStandby = "select" + ifStandby

// AwaitStandby waits until any synchronous standby has all earlier commits. A commit waits only if it
// has written to the WAL. A large object that is deleted at once needs no table, and leaves no trace.
const AwaitStandby = "select pg_catalog.lo_unlink(pg_catalog.lo_create(0))" + ifStandby

// LimitIdle lowers the idle timeout for the rest of the transaction, and never raises it.
func LimitIdle(idle time.Duration) Statement {
	return statement("select (select set_config(name, case when setting::int8 = 0 or setting::int8 > $1::int8 then $1::int8::text"+
		" else setting end, true) from pg_settings where name = 'idle_in_transaction_session_timeout')", milliseconds(idle))
}

// SetRole sets the role for the rest of the transaction.
func SetRole(role string) Statement {
	return statement("select set_config('role', $1::text, true)", role)
}

// Once records key, and returns whether this transaction is the first to do so.
func Once(key string, wait, idle time.Duration) Statement {
	return statement("select fencedstore.once($1::text, $2::int8, $3::int8)", EncodeResource(key), milliseconds(wait), milliseconds(idle))
}

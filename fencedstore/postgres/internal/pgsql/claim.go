package pgsql

import (
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// Claim claims f, and waits for older transactions for at most wait.
func Claim(f fencedstore.Fence, wait time.Duration) Statement {
	return Statement{"select fencedstore.claim($1::text, $2::int8, $3::bytea, $4::int8)", fenceArgs(f, wait)}
}

// ClaimMany claims fs without waiting. It returns, in JSON, the positions from 1 that it skipped.
func ClaimMany(fs []fencedstore.Fence) Statement {
	return Statement{"select to_json(fencedstore.claim_many($1::text[], $2::int8[], $3::bytea[]))::text", arrayArgs(fs)}
}

// unflushedPrefix begins a query whose commit does not wait for the disk, if the next commit can stand in
// for this one. It cannot if the session's commits are less durable than a claim. Nor can it with a
// synchronous standby: a transaction that writes nothing waits for no standby, whatever it has read.
// The claim changes synchronous_commit, so its first argument makes it run after the setting is read.
const unflushedPrefix = "select case when setting in ('on', 'remote_apply') and current_setting('synchronous_standby_names') = ''" +
	" then set_config('synchronous_commit', 'off', true) end" +
	" from current_setting('synchronous_commit') setting, "

// ClaimUnflushed is [Claim] for a transaction whose commit a crash can undo.
func ClaimUnflushed(f fencedstore.Fence, wait time.Duration) Statement {
	return Statement{unflushedPrefix + "fencedstore.claim(case when setting <> '' then $1::text end, $2::int8, $3::bytea, $4::int8)", fenceArgs(f, wait)}
}

// ClaimManyUnflushed is so for [ClaimMany]. A guard refuses the fences that it has skipped.
func ClaimManyUnflushed(fs []fencedstore.Fence) Statement {
	return Statement{unflushedPrefix + "fencedstore.claim_many(case when setting <> '' then $1::text[] end, $2::int8[], $3::bytea[])", arrayArgs(fs)}
}

// TakeOver evicts an older holder whose claim is at least minAge old, and claims f. It returns
// its result in JSON.
func TakeOver(f fencedstore.Fence, wait, minAge time.Duration) Statement {
	return Statement{
		"select to_json(fencedstore.take_over($1::text, $2::int8, $3::bytea, $4::int8, $5::int8))::text",
		append(fenceArgs(f, wait), milliseconds(minAge)),
	}
}

// CanEvict returns, as text, whether this role's claims can end the sessions of all roles that guard.
// It fails with 42883 on a schema without eviction.
const CanEvict = `select (unreachable = '' and (select bool_and(has_function_privilege(oid, 'execute')) from pg_proc
  where pronamespace = to_regnamespace('fencedstore') and proname in ('take_over', 'evict_older', 'terminate')))::text
  from (` + UnreachableRoles + `) r(owner, may_execute, unreachable)`

// Holders returns, in JSON, the fields of a BusyError that say who guards resource.
func Holders(resource string) Statement {
	return statement("select json_build_object('PIDs', array_remove(array_agg(pid), null), 'Prepared', array_remove(array_agg(prepared), null))::text"+
		" from fencedstore.holders($1::text)", EncodeResource(resource))
}

package pgsql

import (
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// Claim claims f, and waits for older transactions for at most wait.
func Claim(f fencedstore.Fence, wait time.Duration) Statement {
	return Statement{"select fencedstore.claim($1::text, $2::int8, $3::bytea, $4::int8)", fenceArgs(f, wait)}
}

// ClaimMany claims fs without waiting for holders, and returns the 1-based positions of the fences
// that it skipped, as JSON. It skips a fence if its resource is locked, or if the fence does not
// exceed both its own mark and fencedstore.floor.
func ClaimMany(fs []fencedstore.Fence) Statement {
	return Statement{"select to_json(fencedstore.claim_many($1::text[], $2::int8[], $3::bytea[]))::text", arrayArgs(fs)}
}

// unflushedPrefix starts a claim query that turns synchronous_commit off, because the commit of the
// holder's work will flush the claim too. The claim stays synchronous in two cases:
//   - The session's commits are less durable than a claim must be.
//   - There is a synchronous standby. If the work writes nothing, its commit would not wait for
//     the standby.
//
// The claim function itself changes synchronous_commit. Its first argument must therefore refer to
// setting, so that the server reads the original value first.
const unflushedPrefix = "select case when setting in ('on', 'remote_apply') and current_setting('synchronous_standby_names') = ''" +
	" then set_config('synchronous_commit', 'off', true) end" +
	" from current_setting('synchronous_commit') setting, "

// ClaimUnflushed claims f like [Claim], but its commit may skip the disk flush, so a crash can undo
// the claim.
func ClaimUnflushed(f fencedstore.Fence, wait time.Duration) Statement {
	return Statement{unflushedPrefix + "fencedstore.claim(case when setting <> '' then $1::text end, $2::int8, $3::bytea, $4::int8)", fenceArgs(f, wait)}
}

// ClaimManyUnflushed claims fs like [ClaimMany], but its commit may skip the disk flush. It does
// not report which fences it failed to claim: the guard that follows refuses them.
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

// Holders lists the sessions and prepared transactions that guard resource, as JSON that decodes
// into a BusyError.
func Holders(resource string) Statement {
	return statement("select json_build_object('PIDs', array_remove(array_agg(pid), null), 'Prepared', array_remove(array_agg(prepared), null))::text"+
		" from fencedstore.holders($1::text)", EncodeResource(resource))
}

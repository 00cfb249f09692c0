package pgsql

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
)

// maxSmallSet mirrors a threshold in fencedstore.guard_many. Above this many fences, that function
// saves space in the server's lock table by taking one advisory lock per fence instead of two.
const maxSmallSet = 32

// Guard returns the statements that guard a transaction with fs. They also limit its idle time. The
// first statement is always a SELECT, which callers may extend. Without a fence, there are none.
func Guard(fs txguard.Fences, idle time.Duration) []Statement {
	if fs.None() {
		return nil
	}
	if len(fs.All) == 1 && fs.Optional == 0 {
		return []Statement{{guardSQL, fenceArgs(fs.First(), idle)}}
	}
	if fs.Optional == 0 {
		return []Statement{{guardManySQL, append(arrayArgs(fs.All), milliseconds(idle))}}
	}
	block := guardBlock(fs)
	if fs.Required() == 0 {
		// These locks may have nothing to do with the database, so they must not fail a transaction
		// that has used SET ROLE, or a Queue in a database without the schema.
		block = fmt.Sprintf(allOptionalSQL, block)
	}
	return runBlock(block, fs, idle)
}

// LookUp returns the statements of a transaction that asks, for each fence, whether it or a newer
// fence is claimed. query returns a JSON array of booleans. The role needs only the right to guard.
func LookUp(fences []fencedstore.Fence) (setup []Statement, query Statement) {
	return runBlock(lookUpSQL, txguard.Fences{All: fences}, 0), statement("select current_setting('fencedstore.claimed')")
}

func guardBlock(fs txguard.Fences) string {
	if len(fs.All) > maxSmallSet {
		return guardOptionalLargeSQL
	}
	return guardOptionalSQL
}

// runBlock returns the statements that run a block of PL/pgSQL on fs.
func runBlock(block string, fs txguard.Fences, idle time.Duration) []Statement {
	args := append(arrayArgs(fs.All), milliseconds(idle), int64(fs.Required()))
	return []Statement{{guardOptionalArgsSQL, args}, {SQL: "do $$ " + block + " $$"}}
}

// GuardOutsideSavepoints returns the statements of [Guard], changed to fail inside a savepoint. It
// adds a call of pg_export_snapshot, which the server refuses there (SQLSTATE 25001).
func GuardOutsideSavepoints(fs txguard.Fences, idle time.Duration) []Statement {
	statements := Guard(fs, idle)
	statements[0].SQL = "select pg_catalog.pg_export_snapshot()," + strings.TrimPrefix(statements[0].SQL, "select")
	return statements
}

// ThenDefaultAccess extends st, a SELECT without FROM, to reapply default_transaction_read_only,
// which lib/pq overrides with BEGIN READ WRITE. After a switchover, that setting may be all that
// stops writes to the former primary.
func ThenDefaultAccess(st Statement) Statement {
	st.SQL += ", case when current_setting('default_transaction_read_only')::bool then set_config('transaction_read_only', 'on', true) end"
	return st
}

// ThenSetIdle extends st, a guard's first statement, to override the transaction's idle timeout.
// The guard by itself can only lower that timeout.
func ThenSetIdle(st Statement, idle time.Duration) Statement {
	limit := min(max(idle.Milliseconds(), 1), math.MaxInt32)
	if idle == 0 {
		limit = 0
	}
	st.SQL += fmt.Sprintf(", set_config('idle_in_transaction_session_timeout', '%d', true)", limit)
	return st
}

// CallsGuard reports whether sql is a SELECT from [Guard] that calls fencedstore.guard or
// guard_many. Preparing such a statement fails if the schema is missing.
func CallsGuard(sql string) bool {
	return strings.HasPrefix(sql, guardSQL) || strings.HasPrefix(sql, guardManySQL)
}

const (
	guardSQL = "select fencedstore.guard($1::text, $2::int8, $3::bytea, $4::int8)"
	// guardManySQL gets its arrays as string literals, because not every database/sql driver can
	// send a slice.
	guardManySQL = "select fencedstore.guard_many($1::text[], $2::int8[], $3::bytea[], $4::int8)"

	// guardOptionalArgsSQL passes arguments to the DO blocks below. A DO block takes no parameters,
	// so the arguments go into transaction-local settings.
	guardOptionalArgsSQL = "select set_config('fencedstore.resources', $1::text, true), set_config('fencedstore.ids', $2::text, true)," +
		" set_config('fencedstore.holders', $3::text, true) is null, set_config('fencedstore.left_ms', $4::int8::text, true)," +
		" set_config('fencedstore.required', $5::int8::text, true)"
	// unclaimedSQL is true if a guard has failed because the mark is missing or below the fence.
	unclaimedSQL = "(sqlstate = 'ZF003' or sqlerrm like '%below the floor')"
	// guardOptionalSQL guards with a list of required fences, followed by optional ones. It skips
	// an optional fence that was not claimed in this database.
	//
	// It locks resources in the same order as guard_many. It is a DO block, so that it needs no
	// migration or grant.
	guardOptionalSQL = `declare f record; begin
  for f in select * from unnest(current_setting('fencedstore.resources')::text[], current_setting('fencedstore.ids')::int8[],
                                current_setting('fencedstore.holders')::bytea[]) with ordinality a(resource, id, holder, n)
            order by hashtext(resource collate "C") loop
    begin
      perform fencedstore.guard(f.resource, f.id, f.holder, nullif(current_setting('fencedstore.left_ms'), '')::int8);
    exception when sqlstate 'ZF001' or sqlstate 'ZF002' or sqlstate 'ZF003' then
      if f.n <= current_setting('fencedstore.required')::int8 or not ` + unclaimedSQL + ` then
        declare mark text; begin
          get stacked diagnostics mark = pg_exception_detail;
          raise using errcode = sqlstate, message = sqlerrm, detail = mark, constraint = f.resource;
        end;
      end if;
    end;
  end loop;
end`

	// guardOptionalLargeSQL replaces guardOptionalSQL for long lists of fences. Guarding those one
	// by one would hold too many locks and take quadratic time. It works in two steps:
	//  1. Try the guard of each optional fence, to learn whether it was claimed in this database.
	//     A dummy error (ZF999) rolls each try back, which frees its locks.
	//  2. Drop the optional fences that were not claimed, and pass the rest, if any, to guard_many.
	guardOptionalLargeSQL = `declare
  resources text[] := current_setting('fencedstore.resources');
  ids int8[] := current_setting('fencedstore.ids');
  holders bytea[] := current_setting('fencedstore.holders');
  applies bool[] := array_fill(true, array[cardinality(ids)]);
  required int8 := current_setting('fencedstore.required');
  mark text;
  f record;
begin
  for f in select * from unnest(resources, ids, holders) with ordinality a(resource, id, holder, n) where n > required loop
    begin
      perform fencedstore.guard(f.resource, f.id, f.holder);
      raise sqlstate 'ZF999';
    exception when sqlstate 'ZF001' or sqlstate 'ZF002' or sqlstate 'ZF003' then
      if not ` + unclaimedSQL + ` then
        get stacked diagnostics mark = pg_exception_detail;
        raise using errcode = sqlstate, message = sqlerrm, detail = mark, constraint = f.resource;
      end if;
      applies[f.n] := false;
    when sqlstate 'ZF999' then
      null;
    end;
  end loop;
  perform fencedstore.guard_many(array_agg(resource), array_agg(id), array_agg(holder), nullif(current_setting('fencedstore.left_ms'), '')::int8)
     from unnest(resources, ids, holders, applies) a(resource, id, holder, wanted) where wanted having count(*) > 0;
end`

	// lookUpSQL guards each fence with a wrong secret. So every guard fails, keeps no lock, and
	// tells by its error how the mark compares with the fence.
	lookUpSQL = `declare claimed bool[]; f record; begin
  for f in select * from unnest(current_setting('fencedstore.resources')::text[], current_setting('fencedstore.ids')::int8[])
                         with ordinality a(resource, id, n) loop
    claimed[f.n] := true;
    begin
      perform fencedstore.guard(f.resource, f.id, ''::bytea);
    exception when sqlstate 'ZF001' or sqlstate 'ZF002' or sqlstate 'ZF003' then
      claimed[f.n] := not ` + unclaimedSQL + `;
    end;
  end loop;
  perform set_config('fencedstore.claimed', to_json(claimed)::text, true);
end`

	// allOptionalSQL is a format that encloses a block. If the current role may not guard, the block
	// is repeated as the role that has logged in. A database without the schema has no claims.
	allOptionalSQL = `declare caller text := current_setting('role'); begin
  %[1]s;
exception when insufficient_privilege then
  perform set_config('role', 'none', true);
  %[1]s;
  perform set_config('role', caller, true);
when invalid_schema_name then
  null;
end`
)

package pgsql

import "time"

// Protection holds the options of [Protect] and [ProtectBy]. postgres.ProtectOptions documents
// them.
type Protection struct{ WarnOnly, Always, ExemptInserts bool }

// Protect returns a statement that makes table refuse writes unless resource's fence guards them.
func Protect(table, resource string, p Protection, wait time.Duration) Statement {
	return statement("select fencedstore.protect($1::text::regclass, $2::text, $3::bool, $4::bool, $5::int8)",
		table, EncodeResource(resource), p.WarnOnly, p.Always, milliseconds(wait))
}

// ProtectBy assigns each row of table to a resource, whose name is prefix followed by the row's
// value of column.
func ProtectBy(table, column, prefix string, p Protection, wait time.Duration) Statement {
	function := "protect_by"
	if p.ExemptInserts {
		function = "protect_by_except_inserts"
	}
	return statement("select fencedstore."+function+"($1::text::regclass, $2::text::name, $3::text, $4::bool, $5::bool, $6::int8)",
		table, column, EncodeResource(prefix), p.WarnOnly, p.Always, milliseconds(wait))
}

// Unprotect undoes [Protect] and [ProtectBy].
func Unprotect(table string, wait time.Duration) Statement {
	return statement("select fencedstore.unprotect($1::text::regclass, $2::int8)", table, milliseconds(wait))
}

// FenceRows returns a statement that adds the columns and triggers for keeping a mark in each row
// of table.
func FenceRows(table string, wait time.Duration) Statement {
	return statement("select fencedstore.fence_rows($1::text::regclass, $2::int8)", table, milliseconds(wait))
}

// ProtectedTables is a query for the tables that have statement-level fencing triggers (bit 0 of
// tgtype is clear). Its columns are:
//   - the table's name
//   - whether the triggers only warn: their last argument is "warn"
//   - whether a trigger is disabled on the table, or on any of its partitions or child tables
//   - whether the role could remove the triggers
//   - whether inserts are exempt: there is no unconditional INSERT trigger (tgtype & 4)
//
// A disabled trigger is not always a gap. Protect and ProtectBy themselves disable the row trigger
// a_fence_row in some partitions that have statement triggers. The CTE spares_rows finds these
// partitions, so that they are not reported as disabled. Rows that move between them are still
// covered:
//   - Under Protect, all partitions belong to the same resource.
//   - Under ProtectBy, the trigger zz_fence_move checks the moves.
const ProtectedTables = `
with recursive
  fence as (select t.tgrelid, t.tgname, t.tgtype, t.tgargs, t.tgenabled, t.tgqual, c.relkind, c.relowner, p.proname = 'enforce' as whole
              from pg_trigger t join pg_proc p on p.oid = t.tgfoid join pg_class c on c.oid = t.tgrelid
             where p.pronamespace = to_regnamespace('fencedstore') and p.proname ~ '^(enforce$|rows_byh?_)'),
  spares_rows as (select tgrelid from fence where relkind <> 'p' group by 1
                  having bool_or(tgtype & 1 = 0) and bool_or(whole or tgname = 'zz_fence_move')),
  disabled(relid) as (select tgrelid from fence
                       where tgenabled not in ('O', 'A') and not (tgname = 'a_fence_row' and tgrelid in (table spares_rows))
                      union select inhparent from pg_inherits join disabled on inhrelid = relid)
select tgrelid::regclass::text,
       bool_or(right(encode(tgargs, 'escape'), 8) = E'warn\\000'),
       bool_or(tgrelid in (table disabled)),
       bool_or(pg_has_role(relowner, 'usage') or has_table_privilege(tgrelid, 'trigger')),
       not bool_or(tgtype & 4 <> 0 and tgqual is null)
  from fence where tgtype & 1 = 0
 group by 1 order by 1`

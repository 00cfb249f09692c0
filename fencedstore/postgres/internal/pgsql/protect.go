package pgsql

import "time"

// Protection is how a table refuses unguarded writes.
type Protection struct{ WarnOnly, Always, ExemptInserts bool }

// Protect makes table belong to resource.
func Protect(table, resource string, p Protection, wait time.Duration) Statement {
	return statement("select fencedstore.protect($1::text::regclass, $2::text, $3::bool, $4::bool, $5::int8)",
		table, EncodeResource(resource), p.WarnOnly, p.Always, milliseconds(wait))
}

// ProtectBy makes each row of table belong to the resource that prefix and column name.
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

// FenceRows prepares table for row mode.
func FenceRows(table string, wait time.Duration) Statement {
	return statement("select fencedstore.fence_rows($1::text::regclass, $2::int8)", table, milliseconds(wait))
}

// ProtectedTables lists the tables by their statement triggers, whose last argument is the mode.
// Inserts are exempt where no trigger for INSERT (4 in tgtype) fires without a condition.
const ProtectedTables = `
select t.tgrelid::regclass::text,
       bool_or(right(encode(t.tgargs, 'escape'), 8) = E'warn\\000'),
       bool_or(t.tgenabled not in ('O', 'A')),
       bool_or(pg_has_role(c.relowner, 'usage') or has_table_privilege(c.oid, 'trigger')),
       not bool_or(t.tgtype & 4 <> 0 and t.tgqual is null)
  from pg_trigger t join pg_proc p on p.oid = t.tgfoid join pg_class c on c.oid = t.tgrelid
 where p.pronamespace = to_regnamespace('fencedstore') and p.proname ~ '^(enforce$|rows_byh?_)' and t.tgtype & 1 = 0
 group by 1 order by 1`

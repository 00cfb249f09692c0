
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
 group by 1 order by 1

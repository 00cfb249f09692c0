
select t.tgrelid::regclass::text,
       bool_or(right(encode(t.tgargs, 'escape'), 8) = E'warn\\000'),
       bool_or(t.tgenabled not in ('O', 'A')),
       bool_or(pg_has_role(c.relowner, 'usage') or has_table_privilege(c.oid, 'trigger')),
       not bool_or(t.tgtype & 4 <> 0 and t.tgqual is null)
  from pg_trigger t join pg_proc p on p.oid = t.tgfoid join pg_class c on c.oid = t.tgrelid
 where p.pronamespace = to_regnamespace('fencedstore') and p.proname ~ '^(enforce$|rows_byh?_)' and t.tgtype & 1 = 0
 group by 1 order by 1

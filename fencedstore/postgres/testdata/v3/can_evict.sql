select (unreachable = '' and (select bool_and(has_function_privilege(oid, 'execute')) from pg_proc
  where pronamespace = to_regnamespace('fencedstore') and proname in ('take_over', 'evict_older', 'terminate')))::text
  from (
with owner as (select proowner from pg_proc where oid = 'fencedstore.evict_older'::regproc),
     actor as (select oid, rolsuper from pg_roles
                where (rolname = current_user or oid = (table owner))
                  and has_function_privilege(oid, 'pg_terminate_backend(int, bigint)', 'execute'))
select (table owner)::regrole::text, (table owner) in (select oid from actor), coalesce(string_agg(format('%I', rolname), ', '), '')
  from pg_roles r
 where rolcanlogin and (rolname = session_user or not rolsuper and has_function_privilege(r.oid, 'fencedstore.guard'::regproc, 'execute'))
   and not exists (select from actor a where a.rolsuper
                       or not r.rolsuper and (pg_has_role(a.oid, r.oid, 'usage') or pg_has_role(a.oid, 'pg_signal_backend', 'usage')))) r(owner, may_execute, unreachable)


select format('%I', current_user),
       current_setting('transaction_read_only') = 'on',
       n.oid is not null,
       coalesce(has_schema_privilege(n.oid, 'usage'), false),
       array_to_string(array(select proname from pg_proc where pronamespace = n.oid), chr(10)),
       array_to_string(array(select proname from pg_proc where pronamespace = n.oid and has_function_privilege(oid, 'execute')), chr(10))
  from (select to_regnamespace('fencedstore')::oid) n(oid)

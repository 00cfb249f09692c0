package pgsql

import "time"

// Version is the query for the schema's version, the number of the newest applied migration.
const Version = "select fencedstore.version()"

// Catalogue is a query that works without any grant, and even if the schema is missing. It selects:
//   - the current role
//   - whether the session is read-only
//   - whether the schema exists, and whether the role may use it
//   - the schema's functions, and those that the role may execute
const Catalogue = `
select format('%I', current_user),
       current_setting('transaction_read_only') = 'on',
       n.oid is not null,
       coalesce(has_schema_privilege(n.oid, 'usage'), false),
       array_to_string(array(select proname from pg_proc where pronamespace = n.oid), chr(10)),
       array_to_string(array(select proname from pg_proc where pronamespace = n.oid and has_function_privilege(oid, 'execute')), chr(10))
  from (select to_regnamespace('fencedstore')::oid) n(oid)`

// UnreachableRoles is a query for the roles whose sessions we cannot evict. We can evict a session
// if current_user or the owner of fencedstore.evict_older may terminate it.
//
// The query checks only roles that a holder might use: session_user, and non-superusers that may
// log in and call fencedstore.guard.
const UnreachableRoles = `
with owner as (select proowner from pg_proc where oid = 'fencedstore.evict_older'::regproc),
     actor as (select oid, rolsuper from pg_roles
                where (rolname = current_user or oid = (table owner))
                  and has_function_privilege(oid, 'pg_terminate_backend(int, bigint)', 'execute'))
select (table owner)::regrole::text, (table owner) in (select oid from actor), coalesce(string_agg(format('%I', rolname), ', '), '')
  from pg_roles r
 where rolcanlogin and (rolname = session_user or not rolsuper and has_function_privilege(r.oid, 'fencedstore.guard'::regproc, 'execute'))
   and not exists (select from actor a where a.rolsuper
                       or not r.rolsuper and (pg_has_role(a.oid, r.oid, 'usage') or pg_has_role(a.oid, 'pg_signal_backend', 'usage')))`

// Durability is a query for two booleans: whether fsync is off, and whether there are standbys but
// none is synchronous.
const Durability = `select current_setting('fsync') = 'off', current_setting('synchronous_standby_names') = '' and exists (select from pg_stat_replication)`

// OwnModes overrides the session's default transaction modes with those that Forget and Raise need.
const OwnModes = "set transaction isolation level read committed, read write"

// Evict ends the sessions that guard resource, and returns their process IDs as JSON.
func Evict(resource string) Statement {
	return statement("select to_json(fencedstore.evict($1::text))", EncodeResource(resource))
}

// Marks returns a query for each resource's mark and open transactions, as one JSON row per
// resource.
func Marks(resources []string) Statement {
	names := make([]string, len(resources))
	for i, resource := range resources {
		names[i] = EncodeResource(resource)
	}
	return statement("select to_json(m) from fencedstore.marks($1::text::text[]) m", arrayLiteral(names))
}

// Forget returns a statement that deletes one batch of marks older than age, and counts them. Marks
// of locked resources are skipped, but count toward limit.
func Forget(age time.Duration, limit int, oneCounter bool) Statement {
	return statement("select fencedstore.forget(now() - make_interval(secs => $1::float8), $2::int4, $3::bool)", age.Seconds(), limit, oneCounter)
}

// LockedResources counts the resources that are guarded, or being claimed or forgotten.
const LockedResources = `
select count(distinct objid) from pg_catalog.pg_locks
 where locktype = 'advisory' and classid = 1179538243::oid and objsubid = 2
   and database = (select oid from pg_catalog.pg_database where datname = current_database())`

// Raise returns the statement that raises every mark to at least id, and counts the changes.
//
// If id is 0, the server treats marks as timestamps. It takes the later of its clock and the
// highest mark, and adds an hour.
func Raise(id int64) Statement { return statement("select fencedstore.raise(nullif($1::int8, 0))", id) }

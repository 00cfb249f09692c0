package postgres

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
)

// takeoverVersion is the oldest schema with eviction and group claims.
const takeoverVersion = 5

// takeoverFunctions are what those need, and what that migration grants to roles that may claim.
var takeoverFunctions = []string{"claim_many", "take_over", "evict_older", "terminate"}

// signalSQL finds the login roles that may guard, and whose sessions neither this role nor
// the owner of evict_older may end. Of superusers it considers only the one that is connected.
const signalSQL = `
with owner as (select proowner from pg_proc where oid = 'fencedstore.evict_older'::regproc),
     actor as (select oid, rolsuper from pg_roles
                where (rolname = current_user or oid = (table owner))
                  and has_function_privilege(oid, 'pg_terminate_backend(int, bigint)', 'execute'))
select (table owner)::regrole::text, (table owner) in (select oid from actor), coalesce(string_agg(format('%I', rolname), ', '), '')
  from pg_roles r
 where rolcanlogin and (rolname = session_user or not rolsuper and has_function_privilege(r.oid, 'fencedstore.guard'::regproc, 'execute'))
   and not exists (select from actor a where a.rolsuper
                       or not r.rolsuper and (pg_has_role(a.oid, r.oid, 'usage') or pg_has_role(a.oid, 'pg_signal_backend', 'usage')))`

// CheckEviction reports whether claims can end the transactions of paused holders. It returns
// a *[SchemaError] if a migration is missing, and a *[RightsError] with what to grant if some
// role that may guard is out of reach. Sessions of a superuser can be ended only by one.
//
// A Store is safe without eviction, but a successor then waits for Options.IdleTimeout.
// [Store.Check] therefore logs this error as a warning, and does not return it.
func (s *Store) CheckEviction(ctx context.Context) error {
	if s.opts.ClaimDB != nil {
		return checkEviction(ctx, pgxScan(s.opts.ClaimDB))
	}
	return checkEviction(ctx, pgxScan(s.db))
}

func checkEviction(ctx context.Context, scan scanFunc) error {
	call := call{ctx, "check"}
	if err := live(ctx); err != nil {
		return call.failed(err)
	}
	var c catalogue
	if err := c.read(ctx, scan); err != nil {
		return call.failed(err)
	}
	if !slices.Contains(c.functions, "take_over") {
		return &SchemaError{Want: takeoverVersion, absent: !c.schema}
	}
	if rights := c.missing(takeoverFunctions...); rights != nil {
		return rights
	}
	var owner, unreachable string
	var mayExecute bool
	if err := scan(ctx, signalSQL, &owner, &mayExecute, &unreachable); err != nil {
		return call.failed(err)
	}
	if unreachable == "" {
		return nil
	}
	rights := &RightsError{Role: owner, Missing: []string{"pg_signal_backend"}}
	if !mayExecute {
		rights.Missing = append(rights.Missing, "EXECUTE ON FUNCTION pg_terminate_backend")
	}
	return fmt.Errorf("sessions of %s cannot be evicted: %w", unreachable, rights)
}

// warnIfCannotEvict logs the error of check, unless eviction is off.
func (opts *Options) warnIfCannotEvict(ctx context.Context, check func(context.Context) error) {
	if opts.DisableEviction {
		return
	}
	if err := check(ctx); err != nil {
		opts.logger().WarnContext(ctx, "postgres: a paused holder may block its successor until IdleTimeout", slog.Any("err", err))
	}
}

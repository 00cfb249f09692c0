package postgres

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/admin"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/internal/pgwarn"
)

// Check returns [ErrSchema] if the schema is missing or too old, [ErrRights] if the role lacks a
// right, and [ErrReadOnly] if the session cannot write. The error's text names the command to run.
// Check changes nothing; call it at start-up.
//
// Unsafe settings are not an error. Check logs these as warnings:
//
//   - any error from [Store.CheckEviction], unless Options.DisableEviction is set
//   - settings that let commits bypass a synchronous standby
//   - the findings or the error of [Store.CheckDurability], if Options.Logger is set
//   - Citus or foreign tables, which fencing does not protect, if Check can read their catalogues
func (s *Store) Check(ctx context.Context) error {
	if err := admin.Check(ctx, admin.Pgx(s.db)); err != nil {
		return err
	}
	if s.opts.ClaimDB != nil {
		if err := admin.Check(ctx, admin.Pgx(s.opts.ClaimDB)); err != nil {
			return fmt.Errorf("in Options.ClaimDB: %w", err)
		}
	}
	s.opts.warnIfCannotEvict(ctx, s.CheckEviction)
	s.opts.warnIfNotDurable(ctx, admin.Pgx(s.claimDB()))
	s.opts.warnOfSetUp(ctx, admin.Pgx(s.db), pgwarn.All...)
	return nil
}

// CheckEviction returns nil if claims can end the transactions of paused holders. It returns a
// *[SchemaError] if a migration is missing.
//
// A holder may connect as any role that is allowed to guard. If claims cannot end the sessions of
// one of those roles, the error is a *[RightsError] with the missing grants. Only a superuser can
// end a superuser's sessions.
//
// A Store is safe without eviction, but a successor then waits for Options.IdleTimeout.
func (s *Store) CheckEviction(ctx context.Context) error {
	return admin.CheckEviction(ctx, admin.Pgx(s.claimDB()))
}

// Finding is an unsafe server setting that [Store.CheckDurability] has found.
type Finding struct {
	// Name identifies the check: "persistence" or "replicas". Names are stable across releases.
	Name string
	// Text states the finding, Advice what to do about it.
	Text, Advice string
}

// CheckDurability returns the settings with which the server can lose a claim that it has
// committed, and so let an older holder in again:
//
//   - persistence: fsync is off, so a power loss can lose claims.
//   - replicas: a standby or subscriber is connected and synchronous_standby_names is empty, so a
//     failover can lose claims. A disconnected standby is not seen.
//
// Even with a synchronous standby, two settings let a failover lose committed work. They are not
// returned, but always logged:
//
//   - The store's sessions have synchronous_commit = local or off. Claims still wait for the
//     standby, but your own commits do not.
//   - synchronous_standby_names contains *. A backup tool can then confirm a commit in place of a
//     standby.
//
// CheckDurability needs no schema and no grant. An error means that the settings could not be read.
// It is an [ErrRights] if access to pg_stat_replication was revoked.
func (s *Store) CheckDurability(ctx context.Context) ([]Finding, error) {
	return s.opts.checkDurability(ctx, admin.Pgx(s.claimDB()), admin.Pgx(s.db))
}

// Check is [Store.Check] for database/sql. It also returns a [fencedstore.ErrInvalidArgument] if
// the DB is not from [OpenSQL] or [NewConnector].
func (s *SQLStore) Check(ctx context.Context) error {
	if err := admin.Check(ctx, admin.SQL(s.pool)); err != nil {
		return err
	}
	if err := s.pool.Handle.CheckWrapped(pkg); err != nil {
		return pgerr.Call("check").Wrap(ctx, err)
	}
	s.opts.warnIfCannotEvict(ctx, s.CheckEviction)
	s.opts.warnIfNotDurable(ctx, admin.SQL(s.pool))
	s.opts.warnOfSetUp(ctx, admin.SQL(s.pool), pgwarn.All...)
	return nil
}

// CheckEviction is [Store.CheckEviction] for database/sql.
func (s *SQLStore) CheckEviction(ctx context.Context) error {
	return admin.CheckEviction(ctx, admin.SQL(s.pool))
}

// CheckDurability is [Store.CheckDurability] for database/sql.
func (s *SQLStore) CheckDurability(ctx context.Context) ([]Finding, error) {
	return s.opts.checkDurability(ctx, admin.SQL(s.pool), admin.SQL(s.pool))
}

// checkDurability returns the settings that could lose a claim, and logs those that could lose the
// application's commits. It takes two clients because claims may have their own pool, with
// different session settings.
func (opts *Options) checkDurability(ctx context.Context, claims, jobs admin.Client) ([]Finding, error) {
	findings, err := admin.CheckDurability[Finding](ctx, claims)
	if err != nil {
		return nil, err
	}
	opts.warnOfSetUp(ctx, jobs, pgwarn.Replication...)
	return findings, nil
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

// warnIfNotDurable logs the findings or the error of CheckDurability, but only if Options.Logger is
// set. Many test servers are not durable, and the default logger would write those warnings to
// stderr.
func (opts *Options) warnIfNotDurable(ctx context.Context, db admin.Client) {
	if opts.Logger == nil {
		return
	}
	findings, err := admin.CheckDurability[Finding](ctx, db)
	storekit.LogFindings(ctx, opts.Logger, pkg, findings, err)
}

// warnOfSetUp runs checks and logs their warnings, even if Options.Logger is not set.
func (opts *Options) warnOfSetUp(ctx context.Context, db admin.Client, checks ...pgwarn.Check) {
	storekit.LogFindings(ctx, opts.logger(), pkg, admin.FindWarnings(ctx, db, checks...), nil)
}

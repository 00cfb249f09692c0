// Package pgwarn detects Postgres configurations that can lose updates, such as foreign tables. It
// returns warnings rather than errors, because the risk depends on the workload, and an error could
// keep an unaffected service from starting.
package pgwarn

import "github.com/fenced-go/fenced/internal/remedy"

// Warning describes a configuration that can lose updates, and what to do about it.
type Warning = struct{ Name, Text, Advice string }

// Check has a query that returns true if its warning applies.
type Check struct {
	warning Warning
	query   string
}

const (
	lateCommit   = ", and a claim does not wait for another server's commit, so a fault there can lose an update"
	remoteRemedy = `under a lock, use only local tables, or read rows with FOR UPDATE; see "Citus and foreign tables" in docs/postgres-operations.md`
)

// Each check has a query of its own, because a role may be able to read only some catalogs.
var (
	citus = Check{
		Warning{Name: "citus", Text: "the database has Citus" + lateCommit, Advice: remoteRemedy},
		"select exists (select from pg_catalog.pg_extension where extname = 'citus')",
	}
	foreignTables = Check{
		Warning{Name: "foreign", Text: "the database has foreign tables" + lateCommit, Advice: remoteRemedy},
		"select exists (select from pg_catalog.pg_foreign_table)",
	}
	localCommits = Check{
		Warning{
			Name:   "commits",
			Text:   "synchronous_commit is local or off, so a job's commits wait for no standby, and a failover can lose jobs that have succeeded",
			Advice: "set synchronous_commit = on for the service's role, or in its address",
		},
		"select current_setting('synchronous_standby_names') <> '' and current_setting('synchronous_commit') in ('local', 'off')",
	}
	anyStandby = Check{
		Warning{
			Name:   "standbys",
			Text:   "synchronous_standby_names has *, so pg_receivewal or a subscriber can confirm a commit that no standby has, and a failover can lose jobs that have succeeded",
			Advice: remedy.NameStandbys,
		},
		`select current_setting('synchronous_standby_names') ~ '(^|[[:space:](,])"?[*]"?($|[[:space:]),])'`,
	}
)

// Replication lists the checks for settings that let a commit succeed before it reaches a
// synchronous standby.
var Replication = []Check{localCommits, anyStandby}

// All has the Replication checks, plus the checks for tables on other servers.
var All = append([]Check{citus, foreignTables}, Replication...)

// Find runs the checks, and returns the warnings that apply. queryRow runs a query, and scans its
// one value.
//
// A query can fail, for example if the role cannot read a catalog. Find then skips the check,
// because a warning would be wrong for most databases.
func Find(queryRow func(query string, found *bool) error, checks ...Check) []Warning {
	var warnings []Warning
	for _, check := range checks {
		var found bool
		if err := queryRow(check.query, &found); err == nil && found {
			warnings = append(warnings, check.warning)
		}
	}
	return warnings
}

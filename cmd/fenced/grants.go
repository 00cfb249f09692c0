package main

import (
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"
)

// grantSet lists the privileges that one kind of role needs in the schema fencedstore, besides
// USAGE.
type grantSet struct {
	functions []string
	tables    []string // table privileges, such as "SELECT ON fencedstore.warnings"
}

var serviceFunctions = []string{
	"version", "claim", "claim_many", "take_over", "evict_older", "terminate",
	"guard", "guard_many", "enter", "row_guard", "holders", "marks", "once",
}

// grantSets maps each value of --for to its privileges.
var grantSets = map[string]grantSet{
	"service":  {functions: serviceFunctions},
	"operator": {functions: slices.Concat(serviceFunctions, []string{"evict", "raise", "forget", "forget_once"})},
	"owner": {
		functions: []string{
			"protect", "protect_by", "protect_by_except_inserts", "unprotect", "fence_rows",
			"install", "take", "guards", "cap", "enforce", "by_column", "fence_row",
		},
		tables: []string{"SELECT ON fencedstore.warnings", "DELETE ON fencedstore.warned"},
	},
}

func newGrants(s *servers) *cobra.Command {
	cmd := &cobra.Command{
		Use: "grants ROLE", Short: "Print the GRANT statements for a Postgres role",
		Long: `Print the GRANT statements for a Postgres role. This command does not connect
to a server. Run the statements as the owner of the schema fencedstore, after
"fenced migrate up". Write ROLE as Postgres stores the name: usually in lower
case, and without SQL quotes.

Use --for to say what the role does:

  service    The role takes locks and writes under them. It can use the
             commands "run", "status", "check" and "rehearse".
  operator   The role has the rights of a service. It can also use the commands
             "evict", "raise" and "forget".
  owner      The role protects its own tables, so that they refuse writes
             without a fence. It can also read and clear fencedstore.warnings.
             That view lists the writes that a table would have refused, if the
             table is protected only as a trial.

If several roles take locks, one role must be able to evict the sessions of
another role. For that, a superuser must also run this statement, with the name
of the schema's owner:

  GRANT pg_signal_backend TO schema_owner;`,
		Example: `  set -o pipefail
  fenced grants app | psql -X "$OWNER_URL" -v ON_ERROR_STOP=1`,
		Args: oneRole, ValidArgsFunction: cobra.NoFileCompletions,
	}
	kind := cmd.Flags().String("for", "service", "`kind` of role: service, operator or owner")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		set, ok := grantSets[*kind]
		if !ok {
			return errors.New("--for must be service, operator or owner")
		}
		if s.mysqlURL != "" && s.postgresURL == "" {
			return errors.New("these grants are for Postgres; docs/mysql.md has those for MySQL")
		}
		return printLines(set.statements(args[0])...)
	}
	return cmd
}

func oneRole(cmd *cobra.Command, args []string) error {
	switch {
	case len(args) != 1 || args[0] == "":
		return fmt.Errorf("give the name of one role: %s", cmd.UseLine())
	case args[0] == "public": // Postgres reads this name as the keyword PUBLIC, even in quotes
		return errors.New("public means every role: name the role of your service")
	// All output is escaped and redacted. If that changed the name, the printed GRANT statements
	// would apply to a different role.
	case escape(args[0]) != args[0]:
		return errors.New("the role's name has an unprintable character or a password")
	}
	return nil
}

func (g grantSet) statements(role string) []string {
	to := " TO " + pgx.Identifier{role}.Sanitize() + ";"
	lines := []string{"GRANT USAGE ON SCHEMA fencedstore" + to}
	for _, name := range g.functions {
		lines = append(lines, "GRANT EXECUTE ON FUNCTION fencedstore."+name+to)
	}
	for _, right := range g.tables {
		lines = append(lines, "GRANT "+right+to)
	}
	return lines
}

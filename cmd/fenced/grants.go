package main

import (
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"
)

// grantSet is what one kind of role needs in the schema fencedstore, beside USAGE.
type grantSet struct {
	functions []string
	tables    []string // what stands between GRANT and TO
}

var serviceFunctions = []string{
	"version", "claim", "claim_many", "take_over", "evict_older", "terminate",
	"guard", "guard_many", "enter", "row_guard", "holders", "marks", "once",
}

// grantSets has the values of --for.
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
		Long: `Print the GRANT statements for a Postgres role. This needs no server.
Run them as the owner of the schema fencedstore, after fenced migrate up.
ROLE is the name as Postgres stores it, usually in lower case, and without SQL's quotes.

--for says what the role does:

  service    takes locks and writes under them; runs fenced run, status, check and rehearse
  operator   the same, and fenced evict, raise and forget
  owner      protects its own tables, and reads and clears the warnings of a trial

If several roles take locks, a superuser must also grant pg_signal_backend to the schema's owner.`,
		Example: `  fenced grants app | psql "$OWNER_URL" -v ON_ERROR_STOP=1`,
		Args:    oneRole, ValidArgsFunction: cobra.NoFileCompletions,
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
	case args[0] == "public": // Postgres takes it for PUBLIC, even in quotes
		return errors.New("public means every role: name the role of your service")
	case escape(args[0]) != args[0]: // the output would name another role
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

package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fenced-go/fenced/internal/triggers"
)

// scriptFormat describes the SQL file that a migration tool expects. Each tool has its own way to
// delimit a statement that contains semicolons.
type scriptFormat struct {
	head, statement, tail string
	// down is the header of the file's rollback section, or "" if the tool has no such section.
	down string
}

// scriptFormats maps each value of --for to its format.
var scriptFormats = map[string]scriptFormat{
	"mysql":          {head: "DELIMITER ;;\n", statement: "%s;;\n", tail: "DELIMITER ;\n"},
	"goose":          {head: "-- +goose Up\n", statement: "-- +goose StatementBegin\n%s;\n-- +goose StatementEnd\n", down: "\n-- +goose Down\n"},
	"golang-migrate": {statement: "%s;\n"},
}

const triggersHelp = `Print the SQL statements that protect a table in MySQL or MariaDB. A protected
table has triggers that refuse every write that lacks the current fence. This
command does not connect to a server, and changes nothing.

  fenced triggers TABLE NAME
      Every write needs the lock NAME.
  fenced triggers TABLE PREFIX --by COLUMN
      Each row needs its own lock. The lock's name is PREFIX followed by the
      row's value in COLUMN.
  fenced triggers TABLE --drop
      The table is no longer protected.

Write TABLE and COLUMN without SQL quotes, and without the name of a database.

Run the statements in the database that has fenced's tables. Use an account
that may create triggers. Do not drop that account later, because the triggers
run as that account.

On MariaDB, grant TRIGGER and SELECT directly to the account. If the account
has these privileges only through a role, the statements succeed, but all
writes to the table fail.

If the table is already protected, the statements replace its earlier settings.
The table stays protected during that change. If a statement fails, some of the
earlier settings may still apply. Fix the cause, and run all statements again.

With --for goose, the output is a migration file with an Up part and a Down
part. The Down part removes the protection, even if an earlier migration had
protected the table. In a file that you make with --drop, the Down part always
fails, because fenced does not know the earlier settings.

With --for golang-migrate, the output is only the up file. To make the down
file, run this command again with the arguments that undo the change. For
example:

  fenced triggers TABLE --drop --for golang-migrate`

func newTriggers(s *servers) *cobra.Command {
	cmd := &cobra.Command{
		Use: "triggers TABLE [NAME]", Short: "Print the statements that protect a MySQL table", Long: triggersHelp,
		Example:           "  set -o pipefail\n  fenced triggers orders order/ --by id | mysql shop",
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	column := cmd.Flags().String("by", "", "give each row its own lock, whose name is PREFIX followed by the value of this `column`")
	drop := cmd.Flags().Bool("drop", false, "print the statements that remove the protection")
	tool := cmd.Flags().String("for", "mysql", "`tool` that runs the statements: mysql, goose or golang-migrate")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		format, ok := scriptFormats[*tool]
		if !ok {
			return errors.New("--for must be mysql, goose or golang-migrate")
		}
		if s.postgresURL != "" && s.mysqlURL == "" {
			return errors.New("these triggers are for MySQL; in Postgres, call fencedstore.protect")
		}
		var script triggers.Script
		var err error
		byColumn := cmd.Flags().Changed("by")
		switch {
		case *drop && !byColumn && len(args) == 1:
			script, err = triggers.Unprotect(args[0])
		case *drop || len(args) != 2:
			return errors.New("usage: fenced triggers TABLE NAME, TABLE PREFIX --by COLUMN, or TABLE --drop")
		case byColumn:
			script, err = triggers.ProtectBy(args[0], *column, args[1])
		default:
			script, err = triggers.Protect(args[0], args[1])
		}
		if err != nil {
			return err
		}
		warnOfStrayCharacters("NAME or PREFIX", strings.Join(args[1:], ""))
		names := args[0] + " " + *column
		if escape(names) != names { // a newline in a name would confuse tools that parse the script by line
			return errors.New("the name of the table or column has an unprintable character or a password")
		}
		down, err := format.downPart(args[0], *drop)
		if err != nil {
			return err
		}
		_, err = fmt.Fprint(cmd.OutOrStdout(), format.head, format.text(sessionStatements(args[0], script)...), down, format.tail)
		return err
	}
	return cmd
}

// sessionStatements returns all the SQL that runs script in one session: a check of its
// preconditions, the session settings that it needs, and its own statements.
func sessionStatements(table string, script triggers.Script) []string {
	statements := []string{
		"SET @fenced_charset = @@character_set_client, @fenced_lock_wait = @@lock_wait_timeout",
		// Fail if a precondition is not met. MySQL has no IF statement outside stored programs, so
		// we assign the failure message to sql_mode. The server rejects that value with an error
		// that quotes it.
		"SET sql_mode = COALESCE(" + script.Obstacle + ",\n" + triggers.StraysObstacle(table) + ", @@sql_mode)",
		"SET " + triggers.Settings,
	}
	if script.Probe != "" {
		statements = append(statements, script.Probe)
	}
	statements = append(statements, script.Statements...)
	// Restore the settings, because a migration tool may share its connection with the application.
	return append(statements, "SET character_set_client = @fenced_charset, lock_wait_timeout = @fenced_lock_wait")
}

// downPart returns the migration's Down section, or "" if the format has none. Without that
// section, "goose down" would report success and change nothing.
func (f scriptFormat) downPart(table string, upDrops bool) (string, error) {
	if f.down == "" {
		return "", nil
	}
	if upDrops {
		const refusal = "SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'to protect the table again, replace this statement by those of fenced triggers'"
		return f.down + f.text(refusal), nil
	}
	script, err := triggers.Unprotect(table)
	if err != nil {
		return "", err
	}
	const warning = "-- This part unprotects the table. If an earlier migration protected it, use that migration's statements here.\n"
	return f.down + warning + f.text(sessionStatements(table, script)...), nil
}

func (f scriptFormat) text(statements ...string) string {
	var b strings.Builder
	for _, statement := range statements {
		fmt.Fprintf(&b, f.statement, statement)
	}
	return b.String()
}

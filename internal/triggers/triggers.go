// Package triggers generates the SQL for triggers that make a MySQL or MariaDB table refuse
// unguarded writes. Package fencedstore/mysql runs the SQL, and the command "fenced triggers"
// prints it.
package triggers

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/shorten"
)

// SQLState is the SQLSTATE with which a trigger refuses a write. Our Postgres triggers use the same
// code.
const SQLState = "ZF004"

// namePattern is a regular expression for the names of our triggers.
const namePattern = "^fenced_[0-9a-f]{16}_"

var events = []string{"insert", "update", "delete"}

// Script is the SQL that changes the triggers of one table. Apply [Settings] to the session before
// running a script. A script that has failed is safe to run again.
type Script struct {
	// Obstacle is an SQL expression: the reason why the statements must not run, or NULL.
	Obstacle string
	// DependsOnRole is an SQL condition, or empty. If it is true, run SET ROLE NONE before the rest
	// of the script.
	//
	// MariaDB runs triggers without roles. Running the script the same way reveals a missing
	// privilege now, before the triggers can break every write.
	DependsOnRole string
	// Probe is a query to run before the statements, or empty. It checks that the account may read
	// the column that the triggers use. CREATE TRIGGER does not check this, and would install
	// triggers that break every write.
	Probe string
	// Statements is the DDL to run, without trailing semicolons. Trigger bodies contain semicolons,
	// so a script for the mysql client needs another delimiter.
	Statements []string
}

// Settings are the session variables that a [Script] needs. The character set preserves non-ASCII
// names. The timeout limits how long DDL blocks the table while it waits for open transactions.
const Settings = "character_set_client = utf8mb4, lock_wait_timeout = 5"

// Protect returns a script that adds triggers to table. The triggers refuse every write unless a
// fence of resource guards the transaction.
func Protect(table, resource string) (Script, error) {
	if err := checkName("table", table); err != nil {
		return Script{}, err
	}
	if err := fencedstore.ValidateResource(resource); err != nil {
		return Script{}, err
	}
	check := requireGuard(table, resource, "")
	return Script{
		Obstacle:      firstOf(renamedTo(table), renamedFrom(table)),
		DependsOnRole: dependsOnRole(table, ""),
		Statements:    replace(table, "BEFORE", map[string]string{"insert": check, "update": check, "delete": check}),
	}, nil
}

// ProtectBy returns a script that adds triggers to table. The triggers require a guard for each
// written row's resource, whose name is prefix followed by the value of column.
func ProtectBy(table, column, prefix string) (Script, error) {
	if err := checkName("table", table); err != nil {
		return Script{}, err
	}
	if err := checkName("column", column); err != nil {
		return Script{}, err
	}
	if len(prefix) > fencedstore.MaxResource {
		return Script{}, invalid("prefix", fmt.Sprintf("has %d bytes, at most %d are allowed", len(prefix), fencedstore.MaxResource))
	}
	// Only an AFTER trigger sees the column's final value. By then the row is written, so the table
	// must use InnoDB, which can roll back a refused write.
	oldRow := requireGuard(table, prefix, "OLD."+identifier(column))
	newRow := requireGuard(table, prefix, "NEW."+identifier(column))
	return Script{
		Obstacle:      firstOf(renamedTo(table), renamedFrom(table), notInnoDB(table), wrongType(table, column)),
		DependsOnRole: dependsOnRole(table, column),
		Probe:         SelectColumn(table, column),
		Statements:    replace(table, "AFTER", map[string]string{"insert": newRow, "update": oldRow + newRow, "delete": oldRow}),
	}, nil
}

// Unprotect returns a script that drops our triggers from a table. If the table was renamed while
// protected, pass its old name.
func Unprotect(table string) (Script, error) {
	if err := checkName("table", table); err != nil {
		return Script{}, err
	}
	s := Script{Obstacle: renamedTo(table)}
	for _, event := range events {
		name := Prefix(table) + event
		s.Statements = append(s.Statements, "DROP TRIGGER IF EXISTS "+name, "DROP TRIGGER IF EXISTS "+name+standIn)
	}
	return s, nil
}

// SelectColumn returns a query that tests whether the column can be read, without fetching any
// rows.
func SelectColumn(table, column string) string {
	return "SELECT " + identifier(column) + " FROM " + identifier(table) + " LIMIT 0"
}

// Drop returns a DROP TRIGGER statement that succeeds even if the trigger is already gone.
func Drop(name string) string { return "DROP TRIGGER IF EXISTS " + identifier(name) }

// Prefix returns the prefix of a table's trigger names. It hashes the table's name, because trigger
// names must be short and unique in the database.
func Prefix(table string) string {
	sum := sha256.Sum256([]byte(table))
	return fmt.Sprintf("fenced_%x_", sum[:8])
}

const standIn = "_next"

// replace returns the statements that create or replace the table's triggers. A protected table
// must stay protected even if the script fails midway, but MySQL has no atomic way to replace a
// trigger. The statements therefore:
//  1. Create a temporary copy of each trigger (a stand-in).
//  2. Drop and recreate the real triggers.
//  3. Drop the copies. Until then, List reports the table as unfinished.
func replace(table, timing string, checks map[string]string) []string {
	var addStandIns, swap, dropStandIns []string
	for _, event := range events {
		name := Prefix(table) + event
		definition := fmt.Sprintf(" %s %s ON %s FOR EACH ROW\nBEGIN\n%sEND", timing, strings.ToUpper(event), identifier(table), checks[event])
		addStandIns = append(addStandIns, "CREATE TRIGGER IF NOT EXISTS "+name+standIn+definition)
		swap = append(swap, "DROP TRIGGER IF EXISTS "+name, "CREATE TRIGGER "+name+definition)
		dropStandIns = append(dropStandIns, "DROP TRIGGER "+name+standIn)
	}
	return slices.Concat(addStandIns, swap, dropStandIns)
}

// guardCheck is the trigger code that fails unless the connection holds the guard's named lock. Its
// format arguments are the resource and the error message.
//
// Notes on the SQL:
//   - A NULL resource gives a lock name that nobody holds.
//   - In a trigger, DATABASE() is the table's database.
//   - MySQL limits the message to 128 characters.
const guardCheck = `  IF NOT (IS_USED_LOCK(CONCAT('fenced:', COALESCE(LEFT(SHA2(CONCAT(CAST(HEX(DATABASE()) AS BINARY), ':',
      %s), 256), 32), '-'), ':', CONNECTION_ID())) <=> CONNECTION_ID()) THEN
    BEGIN
      DECLARE message TEXT CHARSET utf8mb4 DEFAULT LEFT(CONCAT(%s), 128);
      SIGNAL SQLSTATE '` + SQLState + `' SET MESSAGE_TEXT = message;
    END;
  END IF;
`

// requireGuard returns trigger code that fails unless the transaction is guarded for the named
// resource. If column is not empty, name is only a prefix, to which the trigger appends the row's
// value of column.
func requireGuard(table, name, column string) string {
	resource := literal("_binary", name)
	message := literal("_utf8mb4", printable("a write to "+table+" needs the lock "+name))
	if column != "" {
		value := "CONVERT(" + column + " USING utf8mb4)"
		resource += ", CAST(" + value + " AS BINARY)"
		message += ", COALESCE(" + value + ", 'NULL')"
	}
	return fmt.Sprintf(guardCheck, resource, message)
}

func checkName(argument, name string) error {
	switch {
	case name == "":
		return invalid(argument, "is empty")
	case len(name) > shorten.Limit:
		return invalid(argument, shorten.Reason(name))
	case !utf8.ValidString(name) || strings.ContainsRune(name, 0):
		return invalid(argument, "must be UTF-8 without NUL")
	}
	return nil
}

func invalid(argument, reason string) error {
	return &fencedstore.ArgumentError{Package: "mysql", Name: argument, Reason: reason}
}

func identifier(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }

var plain = regexp.MustCompile(`^[\w ./:-]+$`)

// literal returns text as an SQL literal: quoted if that is safe in every sql_mode, and otherwise
// hexadecimal.
func literal(charset, text string) string {
	if plain.MatchString(text) {
		return charset + "'" + text + "'"
	}
	return fmt.Sprintf("%s X'%x'", charset, text)
}

// printable escapes control characters and invalid bytes.
func printable(text string) string {
	quoted := strconv.Quote(text)
	return quoted[1 : len(quoted)-1]
}

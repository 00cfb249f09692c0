package main

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/fenced-go/fenced/internal/shorten"
)

// If an env file has bare carriage returns, its first value swallows all later lines, with their
// passwords. The flag parser, drivers and servers quote the values that they reject. So fenced refuses
// such a value before any of them sees it.

// swallowedLinesError names the variable or argument, and never quotes its value.
func swallowedLinesError(name string) error {
	return fmt.Errorf("%s has a line break with a variable or a comment after it, as if it had swallowed later lines of an env file: "+
		"save the file with LF line ends, and load it line by line", name)
}

// checkArgumentLines refuses an argument with swallowed lines. The arguments of a job may have any
// text, such as a script, because no message quotes them.
func checkArgumentLines(command string, args []string) error {
	dashes := slices.Index(args, "--")
	if dashes >= 0 {
		args = args[:min(dashes+2, len(args))] // includes the job's program, which messages quote
	}
	for i, arg := range args {
		if !shorten.HasSwallowedLines(arg) || isKeyOfVariables(args, i) {
			continue
		}
		err := swallowedLinesError(fmt.Sprintf("argument %d", i+1))
		if command == "run" && dashes < 0 { // the argument may be meant for the job
			return fmt.Errorf("%w; also, %w", errNoDashes, err)
		}
		return err
	}
	return nil
}

// variableList matches a whole env file, whose first line is a comment or an assignment too.
var variableList = regexp.MustCompile(`^(#|(export +)?[A-Z_][A-Z0-9_]*=)[^\r]*$`)

// isKeyOfVariables reports whether args[i] is a key such as --once "$(cat version.env)". That key
// consists of variables on purpose, whereas a value that has swallowed lines begins with its own text.
func isKeyOfVariables(args []string, i int) bool {
	key, hasFlag := strings.CutPrefix(args[i], "--once=")
	followsFlag := i > 0 && args[i-1] == "--once"
	return (hasFlag || followsFlag) && variableList.MatchString(key)
}

// pgxVariables matches the names of Postgres' variables. Others, such as PGP_KEY, belong to the job.
const pgxVariables = `PG([A-Z]+|CONNECT_TIMEOUT)`

var (
	pgxVariable = regexp.MustCompile(`^` + pgxVariables + `$`)
	// A job's variable may rightly contain a whole env file with LF or CRLF line ends. So a setting
	// counts as swallowed only after a bare carriage return.
	swallowedSetting    = regexp.MustCompile(`\r[ \t]*(export +)?FENCED_\w+ *=`)
	swallowedPgxSetting = regexp.MustCompile(`\r[ \t]*(export +)?` + pgxVariables + ` *=`)
	// bareLineEnd matches a carriage return before more text, but not one at the end of a list's item.
	bareLineEnd = regexp.MustCompile(`\r[\w#]`)
	firstWord   = regexp.MustCompile(`[\w.-]+`)
)

// isDamagedSetting is stricter than [shorten.HasSwallowedLines], because no setting has raw bytes.
func isDamagedSetting(value string) bool {
	return shorten.HasSwallowedLines(value) || bareLineEnd.MatchString(value)
}

// checkEnvironmentLines refuses any variable that has swallowed a setting of fenced, because a job
// would take another lock without the setting. If usesPostgres is true, it does the same for the
// settings of pgx, and refuses a variable of pgx with swallowed lines. [setFromEnvironment] checks
// the variables of the flags.
func checkEnvironmentLines(usesPostgres bool) error {
	for _, entry := range os.Environ() {
		name, value, _ := strings.Cut(entry, "=")
		damagesPgx := swallowedPgxSetting.MatchString(entry) || (pgxVariable.MatchString(name) && isDamagedSetting(value))
		if swallowedSetting.MatchString(entry) || (usesPostgres && damagesPgx) {
			// If the file's first line has no =, name includes that line, which may have a password.
			return swallowedLinesError(firstWord.FindString(name))
		}
	}
	return nil
}

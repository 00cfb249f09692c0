package main

import (
	"os"
	"regexp"
	"strings"
)

// These patterns detect arguments such as $(date) that were never expanded, because the command was
// started without a shell.

var (
	shellExpression = regexp.MustCompile(strings.Join([]string{
		`\$[({]`,               // $(date), ${DAY}, and Kubernetes' $(DAY)
		"`.+`",                 // `date`
		`^"?\$[A-Za-z_]\w*"?$`, // nothing but a variable
		`\{\{.+\}\}|<%.+%>`,    // templates
		`%[YyG]([^A-Za-z]|$)`,  // a year in a date format
		`%F([^0-9A-Fa-f]|$)`,   // the date format %F, but not a URL escape such as %F0
	}, "|"))
	shellVariable = regexp.MustCompile(`\$[A-Z_][A-Z0-9_]+\b|[^A-Za-z0-9]\$[a-z]`)
	// timeVariable matches an upper-case variable that is named after a time, such as $RUN_DATE.
	timeVariable = regexp.MustCompile(`\$([A-Z0-9]+_)*` +
		`(DAY|TODAY|YESTERDAY|DATE|RUNDATE|YMD|DATETIME|TIME|TIMESTAMP|NOW|HOUR|WEEK|MONTH|QUARTER|YEAR|PERIOD)(_|\b)`)
	// timeValue matches a year or a Unix time. An argument that contains one was probably expanded
	// already, so any $ left in it is literal.
	timeValue = regexp.MustCompile(`20\d\d|\d{10}`)
	// unitSpecifiers detects a date format such as %Y-%m-%d that systemd has mangled. In a unit
	// file, %Y expands to the unit's folder, %m to the machine ID, and %d to the credentials
	// folder.
	unitSpecifiers = regexp.MustCompile(strings.Join([]string{
		`/run/(user/\d+/)?credentials/[^/]+\.service`,
		`/systemd/(system|user).?[0-9a-f]{32}`,
		`\b[0-9a-f]{32}\W\S*/systemd/(system|user)$`,
	}, "|"))
)

// isUnexpanded reports whether text clearly contains an unexpanded shell or template expression,
// such as $(date).
func isUnexpanded(text string) bool {
	return shellExpression.MatchString(text) || (timeVariable.MatchString(text) && !timeValue.MatchString(text))
}

// warnIfUnexpanded warns if value seems to contain an unexpanded expression or variable. It flags
// more cases than isUnexpanded, but rejects nothing, because the text may be meant literally.
func warnIfUnexpanded(name, value string) {
	mayBeComputed := timeValue.MatchString(value) && !timeVariable.MatchString(strings.ToUpper(value))
	if isUnexpanded(value) || (shellVariable.MatchString(value) && !mayBeComputed) {
		warnf("%s is %s, which no shell or template has expanded, so it is the same for every run: "+
			"start fenced through sh -c, unless you mean this text", name, value)
	}
}

const byteOrderMark = "\ufeff"

// warnOfStrayCharacters warns if value has quotes or invisible characters, which often come from an
// env file. Stripping them would be unsafe: a service that reads the same file would then use a
// different lock name or prefix.
func warnOfStrayCharacters(name, value string) {
	const invisible = "%s is %q, with %s, and so differs from the same text without it: remove it, unless your other programs have it too"
	switch {
	case strings.Contains(value, "\r"):
		warnf(invisible, name, value, "a carriage return as from a file with CRLF")
	case strings.Contains(value, byteOrderMark):
		warnf(invisible, name, value, "a byte order mark")
	case strings.TrimSpace(value) != value:
		warnf(invisible, name, value, "white space at its start or end")
	}
	for _, quote := range []string{`"`, `'`} {
		if len(value) >= 2 && strings.HasPrefix(value, quote) && strings.HasSuffix(value, quote) {
			warnf("%s is %s with its quotes, and so differs from the same text without them; only a shell removes quotes, "+
				"and Docker's --env-file does not: remove them, unless your other programs have them too", name, value)
		}
	}
}

var (
	databaseVariable = regexp.MustCompile(`^FENCED_(POSTGRES|PG|MYSQL|MARIADB|DATABASE|DB|DSN)`)
	// serviceVariable matches the variables that Kubernetes sets for a Service, such as
	// FENCED_POSTGRES_SERVICE_HOST. They are not a user's mistake.
	serviceVariable = regexp.MustCompile(`_SERVICE_(HOST|PORT)|_PORT($|_\d)`)
)

// warnOfUnreadDatabase warns if no database is configured although a misnamed variable, such as
// FENCED_DATABASE_URL, is set.
func (s *servers) warnOfUnreadDatabase() {
	if s.hasDatabase() {
		return
	}
	for _, entry := range os.Environ() {
		name, value, _ := strings.Cut(entry, "=")
		if strings.TrimSpace(value) != "" && databaseVariable.MatchString(name) && !serviceVariable.MatchString(name) {
			warnf("%s is set, but fenced does not read it, so no database checks the fence: %s", name, databaseFlagHint("the database"))
			return
		}
	}
}

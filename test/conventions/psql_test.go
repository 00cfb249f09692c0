package conventions_test

import (
	"regexp"
	"strings"
	"testing"
)

// Without -X, psql reads .psqlrc. If that file turns AUTOCOMMIT off, psql commits nothing and exits
// with 0.
func TestPrintedPsqlCommandsIgnorePsqlrc(t *testing.T) {
	t.Parallel()
	// Match "psql" as a command, not as a word in prose. A command follows a pipe or "--", or is
	// followed by something that looks like a shell argument.
	command := regexp.MustCompile(`(?:(?:\S \||\S --) psql\b|\bpsql (?:\w+ )?(?:-+\w|["'$<]|postgres\w*://))[^|&;\n` + "`]*")
	ignoresPsqlrc := regexp.MustCompile(` -[a-zA-Z]*X`)
	continuation := regexp.MustCompile(`\s*\\\n\s*`)
	// Match the prose of Go comments, but not their code blocks, which begin with a tab.
	goProse := regexp.MustCompile(`(?m)^\s*// .*`)
	commands := 0
	for _, name := range filesWith(t, ".md", ".go", ".sh", ".yaml") {
		if name == "CHANGELOG.md" || strings.HasPrefix(name, "test/") || strings.HasSuffix(name, "_test.go") {
			continue
		}
		source := goProse.ReplaceAllString(text(t, name), "")
		for _, line := range command.FindAllString(continuation.ReplaceAllString(source, " "), -1) {
			commands++
			if !ignoresPsqlrc.MatchString(line) {
				t.Errorf("%s: want -X in %s", name, line)
			}
		}
	}
	if commands < 20 {
		t.Errorf("found %d commands, want at least 20", commands)
	}
}

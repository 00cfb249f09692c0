package main

import (
	"fmt"
	"strings"
	"testing"
)

// laterLines returns what a value swallows if a reader does not know the line ends of an env file.
// wantExit fails for any output with "sesame". The lines also have what parsers split at, a password
// that is masked by itself, and more bytes than Postgres keeps of a name.
func laterLines(lineEnd string) string {
	lines := []string{"", "API_TOKEN=sesame", "DB_PASSWORD=hunter2", `KEY=a/ "sesame"`, "LONG=" + strings.Repeat("sesame", 6), ""}
	return strings.Join(lines, lineEnd)
}

const namesTheCause = "(control character|carriage return|line break)"

func TestPrefixThatSwallowedLaterLinesIsNotQuotedWhole(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.write("env", "FENCED_PREFIX=shop:\rAPI_TOKEN=sesame\r")
	const load = `export "$(cat env)"; `
	const message = `^fenced: --prefix or FENCED_PREFIX is "shop:\\r\.\.\. [^\n]*carriage return`
	s.want(load+"fenced run job -- echo ran", 125, message+"[^\n]*\n$")
	s.want(load+"fenced check", 1, message)
	for _, command := range []string{"list", "status job", "runs"} {
		s.want(load+"fenced "+command, 0, message)
	}
}

func TestNoVariableIsQuotedBeyondAControlCharacter(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.env = append(s.env, "PGHOST=127.0.0.1", "PGPORT=1")
	for _, lineEnd := range []string{"\r", "\n"} {
		for _, start := range []string{
			"FENCED_TTL=5s", "FENCED_QUORUM=true", "FENCED_QUORUM_PERSIST=true", "FENCED_QUORUM_LOSSY=1",
			"FENCED_QUORUM=1 FENCED_REDIS=127.0.0.1:1",
			"FENCED_REDIS=rediss://127.0.0.1:1 FENCED_REDIS_CA=ca.pem",
			"FENCED_REDIS=rediss://127.0.0.1:1 FENCED_REDIS_CERT=cert.pem",
			"FENCED_REDIS=rediss://127.0.0.1:1 FENCED_REDIS_KEY=key.pem",
			"FENCED_POSTGRES=postgres://u@127.0.0.1:1/db", "FENCED_MYSQL=mysql://u@127.0.0.1:1/db",
			"FENCED_POSTGRES=postgres://127.0.0.1:1/db PGUSER=u", "FENCED_POSTGRES=postgres://u@127.0.0.1:1 PGDATABASE=db",
		} {
			s.want(start+shellWords(laterLines(lineEnd))+" fenced run job -- echo ran", 125, namesTheCause)
		}
	}
	// An empty variable swallows lines too, and trimming would remove the carriage return.
	s.want("FENCED_REDIS=rediss://127.0.0.1:1 FENCED_REDIS_CA=$'\\rTOKEN=sesame' fenced list", 1, "^fenced: FENCED_REDIS_CA: .*"+namesTheCause)
}

func TestNoArgumentIsQuotedBeyondAControlCharacter(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	for _, lineEnd := range []string{"\r", "\n", "\t", "\x1b", "\u0085"} {
		value := shellWords("x" + laterLines(lineEnd))
		for args, code := range map[string]int{
			"%s": 1, "list --%s": 1, "list -%s": 1, "list --ttl %s": 1, "list --quorum-lossy=%s": 1, "list --json=%s": 1,
			"check %s": 1, "migrate %s": 1, "release job --fence %s": 1, "runs %s --max-age 1h": 1,
			"status %s": 0, "status --json %s": 0, "list '*'%s": 0, "runs --prefix %s": 0,
			"run job -w%s -- true": 125, "run job -E %s -- true": 125, "run job --once '$(date)'%s -- true": 125,
			"run %s --legacy-key k -- true": 125, "run job -- %s": 127,
		} {
			s.want("fenced "+fmt.Sprintf(args, value), code, namesTheCause)
		}
	}
}

func TestServerDoesNotEchoAValueBeyondAControlCharacter(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	value := shellWords("x" + laterLines("\r"))
	const noDatabase = `FENCED_POSTGRES=${FENCED_POSTGRES%/*}?sslmode=disable PGDATABASE=`
	s.want(noDatabase+value+" fenced run job -- echo ran", 125, "control character.*does not exist")
	s.want(noDatabase+value+" fenced check --json", 1, "control character.*does not exist")
}

func TestValuesThatRightlyHaveLineBreaksStillWork(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	run := "fenced run " + shellWords("job\nTOKEN=sesame/ x", "--once", "day\nTOKEN=sesame") + " -- "
	s.want(run+"printf %s $'one\\rtwo\\nthree'", 0, "^one\rtwo\nthree$")
	s.want(run+"echo ran", 0, "^fenced: skipped: [^\n]*control character[^\n]*\n$")
	s.want("fenced run $'job\\nother' --once $'day\\nTOKEN=sesame' -- echo ran", 0, "^ran\n$")
	s.want(`FENCED_REDIS=$'\r\n'$FENCED_REDIS$'\r\n' FENCED_TTL=$'5s\r' PEM=$'a\nb' fenced run job -- printenv PEM`, 0, "^a\nb\n$")
}

func TestPasswordWithAControlCharacterIsHiddenWhole(t *testing.T) {
	t.Parallel()
	newShell(t).want(`fenced list --ttl $'postgres://u:sesame\tsesame@127.0.0.1/db'`, 1, `u:\*\*\*@`)
}

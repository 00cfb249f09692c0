package main

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/internal/testenv"
)

// laterLines returns what a value swallows if a reader does not know the line ends of an env file.
// wantExit fails for any output with "sesame". The lines also have what parsers split at, a password
// that is masked by itself, and more bytes than Postgres keeps of a name.
func laterLines(lineEnd string) string {
	lines := []string{"", "API_TOKEN=sesame", "DB_PASSWORD=hunter2", `KEY=a/ "sesame"`, "LONG=" + strings.Repeat("sesame", 6), ""}
	return strings.Join(lines, lineEnd)
}

// refusalOf matches an output that consists of one refusal of the named variable or argument.
func refusalOf(name string) string {
	return "^fenced: " + name + " has a line break with a variable or a comment after it[^\n]*\n$"
}

func TestPrefixWithSwallowedLinesIsRefused(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.write("env", "FENCED_PREFIX=shop:\rAPI_TOKEN=sesame\r")
	const load = `export "$(cat env)"; `
	s.want(load+"fenced run job -- echo ran", 125, refusalOf("FENCED_PREFIX"))
	for _, command := range []string{"check", "list", "status job", "runs"} {
		s.want(load+"fenced "+command, 1, refusalOf("FENCED_PREFIX"))
	}
	for _, line := range []string{"# old password: sesame", "PW=sesame\xe9"} { // the second is Latin-1
		s.write("env", "FENCED_PREFIX=shop:\r"+line+"\r")
		s.want(load+"fenced list", 1, refusalOf("FENCED_PREFIX"))
	}
}

func TestSwallowedSettingIsRefused(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	for _, line := range []string{"FENCED_PREFIX=shop:", "export FENCED_PREFIX=shop:", "\tFENCED_TTL = 5s"} {
		s.write("app.env", "APP=sesame\r"+line+"\r")
		s.want(`export "$(cat app.env)"; fenced run job -- echo ran`, 125, refusalOf("APP"))
	}
	s.want(`env $'TOKEN: sesame\rA=b\rFENCED_TTL=5s' fenced list`, 1, refusalOf("TOKEN"))
	s.want(`env $'# shop\rFENCED_PREFIX=shop:' fenced list`, 1, refusalOf("shop"))
	s.want(`APP=$'shop\rPGDATABASE=shop' fenced list --postgres postgres://127.0.0.1:1`, 1, refusalOf("APP"))
	s.want(`FENCED_PREFIX=$'shop:\rFENCED_TTL=5s\rTOKEN=sesame' fenced list`, 1, refusalOf("FENCED_PREFIX"))
}

func TestVariableWithSwallowedLinesIsRefused(t *testing.T) {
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
			s.want(start+shellWords(laterLines(lineEnd))+" fenced run job -- echo ran", 125, refusalOf(`\w+`))
		}
	}
	// An empty variable swallows lines too, and trimming would remove the carriage return.
	s.want("FENCED_REDIS=rediss://127.0.0.1:1 FENCED_REDIS_CA=$'\\rTOKEN=sesame' fenced list", 1, refusalOf("FENCED_REDIS_CA"))
}

// After a line feed, a name in lower case does not count as a variable. The value's parser refuses it.
func TestSettingWithAnotherLineIsNotQuoted(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	for _, start := range []string{
		"FENCED_TTL=5s", "FENCED_QUORUM_LOSSY=1", "FENCED_QUORUM=1 FENCED_REDIS=127.0.0.1:1",
		"FENCED_POSTGRES=postgres://u@127.0.0.1:1/db", "FENCED_MYSQL=mysql://u@127.0.0.1:1/db",
	} {
		s.want(start+`$'\ntoken=sesame' fenced run job -- echo ran`, 125, "line break")
	}
}

func TestArgumentWithSwallowedLinesIsRefused(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	for _, lineEnd := range []string{"\r", "\n"} {
		value := shellWords("x" + laterLines(lineEnd))
		for _, args := range []string{
			"%s", "list --%s", "list -%s", "list --ttl %s", "list --quorum-lossy=%s", "list --json=%s",
			"check %s", "migrate %s", "release job --fence %s", "runs %s --max-age 1h",
			"status %s", "status --json %s", "list '*'%s", "runs --prefix %s", "status -- %s",
		} {
			s.want("fenced "+fmt.Sprintf(args, value), 1, refusalOf(`argument \d`))
		}
		for _, args := range []string{
			"job -w%s -- true", "job -E %s -- true", "job --once '$(date)'%s -- true", "%s --legacy-key k -- true", "job -- %s",
		} {
			s.want("fenced run "+fmt.Sprintf(args, value), 125, refusalOf(`argument \d`))
		}
	}
	s.want(`fenced run job --once $'A=b\rTOKEN=sesame' -- true`, 125, refusalOf("argument 4"))
	s.want(`fenced run job sh -c $'cd /\nTOKEN=sesame ./job'`, 125, "^fenced: put -- between")
}

func TestPostgresDoesNotEchoSwallowedLines(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	// The address names neither a user nor a database, so that the variables apply.
	const address = `server=${FENCED_POSTGRES#*@}; FENCED_POSTGRES=postgres://${server%/*}?sslmode=disable `
	// Postgres echoes only 63 bytes of a name, which here end inside the password.
	truncated := strings.Repeat("x", 55) + "\rPW=sesame\rA=b\r"
	for _, name := range []string{"PGUSER", "PGDATABASE", "PGOPTIONS", "PGTZ"} {
		for _, value := range []string{"x" + laterLines("\r"), truncated} {
			variables := address + name + "=" + shellWords(value)
			s.want(variables+" fenced run job -- echo ran", 125, refusalOf(name))
			s.want(variables+" fenced check --json", 1, refusalOf(name))
		}
	}
}

func TestValuesThatRightlyHaveLineBreaksStillWork(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	run := "fenced run " + shellWords("job\nother/ x", "--once", "day\nother") + " -- "
	s.want(run+`printf %s $'one\rA=two\nB=three'`, 0, "one\rA=two\nB=three$")
	s.want(run+"echo ran", 0, "fenced: skipped: [^\n]*other[^\n]*\n$")
	s.want(`fenced run job --once $'VERSION=1\nBUILD=1' -- echo ran`, 0, "^ran\n$")
	s.want(`fenced run job --once $'# generated\nVERSION=1' -- echo ran`, 0, "^ran\n$")
	s.want(`fenced run job --once $'export VERSION=1\nexport BUILD=1' -- echo ran`, 0, "^ran\n$")
	s.want(`fenced run job --once=$'VERSION=1\nBUILD=2' -- echo ran`, 0, "^ran\n$")
	s.want(`FENCED_REDIS=$'\r\n'$FENCED_REDIS$'\r\n' FENCED_TTL=$'5s\r' PEM=$'a\nb' fenced run job -- printenv PEM`, 0, "^a\nb\n$")
	// fenced reads neither a variable whose flag is given nor, without Postgres, a variable of pgx.
	s.want(`FENCED_TTL=$'5s\rA=b' PGUSER=$'u\rA=b' fenced run job --ttl 5s -- echo ran`, 0, "^ran\n$")
}

func TestValuesWithLineBreaksWorkWithPostgres(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.env = append(s.env, "PGP_KEY=a\nB=c", "PGBOUNCER_ENV=A=b\rC=d", "PGOPTIONS=-c work_mem=8MB\n-c TimeZone=UTC",
		"ENV_FILE=A=b\r\nFENCED_TTL=5s\nPGUSER=u")
	c, err := pgconn.ParseConfig(testenv.SharedPostgres(t).DirectURL(s.db))
	must(t, err)
	pairs := fmt.Sprintf("host=%s\nport=%d\r\n  user=%s\npassword='%s'\ndbname=%s\n", c.Host, c.Port, c.User, c.Password, s.db)
	s.want("FENCED_POSTGRES="+shellWords(pairs)+" fenced run job -- printenv PGP_KEY", 0, "^a\nB=c\n$")
	s.want("fenced status job --postgres "+shellWords(pairs), 0, "free.*mark")
}

func TestHelpFlagWorksDespiteSwallowedLines(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.want(`fenced __complete run job -- sh -c $'cd /\nA=b ./job' ''`, 0, "^:0")
	s.env = append(s.env, "FENCED_PREFIX=shop:\rFENCED_TTL=5s\rTOKEN=sesame")
	for args, want := range map[string]string{"--help": "^Run commands", "run --help": "Usage", "--version": "^fenced version"} {
		s.want("fenced "+args, 0, want)
	}
}

func TestNameWithControlCharactersIsPrintedWhole(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	names := []string{"shop\tnumber 7"}
	random := rand.NewChaCha8([32]byte{})
	for _, control := range []byte("\t\r\n\x1b\t\r\n\x7f") {
		id := make([]byte, 16) // a raw UUID
		_, _ = random.Read(id)
		id[3] = control
		names = append(names, "shop:"+strings.ReplaceAll(string(id), "\x00", "0")) // an argument cannot have a NUL
	}
	for _, name := range names {
		quoted := strconv.Quote(name)
		s.want("fenced release --fence 1 --yes "+shellWords(name), 1, regexp.QuoteMeta(quoted)+" is not held")
		s.want("fenced status "+shellWords(name), 0, "name +"+regexp.QuoteMeta(escape(name))+"\n")
	}
}

func TestPasswordWithAControlCharacterIsHiddenWhole(t *testing.T) {
	t.Parallel()
	newShell(t).want(`fenced list --ttl $'postgres://u:sesame\tsesame@127.0.0.1/db'`, 1, `u:\*\*\*@`)
}

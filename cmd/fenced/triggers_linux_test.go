package main

import (
	"os"
	"regexp"
	"testing"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/fenced-go/fenced/internal/testenv"
	migrations "github.com/fenced-go/fenced/migrations/mysql"
)

// withMySQLClient adds a "mysql" command that ignores its arguments and connects to the shell's
// database.
func (s *shell) withMySQLClient(server *testenv.MySQL) *shell {
	s.write("mysql", "#!/bin/sh\nexec "+shellWords(server.Client(s.t, "mysql")...)+" --unbuffered --skip-column-names "+s.db)
	return s
}

func TestMySQLManualProtectsTables(t *testing.T) {
	t.Parallel()
	manual, err := os.ReadFile("../../docs/mysql.md")
	must(t, err)
	blocks := regexp.MustCompile("(?s)```(?:sh\n|sql\nDO)(.*?)```").FindAllStringSubmatch(string(manual), -1)
	protect, admitScript := blocks[0][1], "DO"+blocks[1][1]
	s := newShell(t).withMySQL(migrations.UpSQL() + "CREATE TABLE stock (n INT);").withMySQLClient(testenv.SharedMySQL(t))
	s.mysql("ALTER TABLE invoice ADD account INT DEFAULT 7")
	s.want("fenced check", 0, "notice +tables .MySQL.: this account sees no protected table")

	for range 2 {
		s.want("set -e; "+protect, 0, "^$")
	}
	for _, params := range []string{"", "?charset=binary"} {
		s.want("fenced check --mysql $FENCED_MYSQL"+params, 0, "notice +tables .MySQL.: invoice is protected\nnotice +tables .MySQL.: stock is protected\n")
	}
	server := testenv.SharedMySQL(t)
	seen := map[bool]string{true: "stock is protected", false: "sees no protected table[^\n]*\n +remedy: [^\n]*TRIGGER"}[server.IsMariaDB(t)]
	s.want("fenced check --mysql '"+server.NewAccount(t, s.db, "SELECT, INSERT, UPDATE, DELETE ON *")+"'", 0, seen)
	s.want("echo 'INSERT INTO stock VALUES (1)' | fenced run inventory -- mysql", 1, `\(ZF004\).*a write to stock needs the lock inventory`)
	s.want("fenced run other -- mysql-job", 1, "a write to invoice needs the lock account/7")
	s.want("fenced run account/7 -- mysql-job", 0, "^$")

	s.write("fix.sql", admitScript+"INSERT INTO stock VALUES (2); SELECT 'ready'; DO SLEEP(600)")
	script := s.start("fenced run inventory -- sh -c 'mysql < fix.sql'", "ready")
	s.want("echo 'DELETE FROM stock' | mysql", 1, "ZF004")
	s.want(`fenced release inventory --fence $(fenced status inventory --json | jq .fence) -y`, 0, "Released")
	s.wantExit(script, 76, "released by force")
	s.want("echo 'DELETE FROM stock' | mysql", 1, "ZF004")
	if got := s.mysql("SELECT n, paid FROM stock, invoice"); got != "[[2 1]]" {
		t.Errorf("got %s, want the migration's row and the holder's write", got)
	}
}

func TestMySQLClientRunsTheTriggersForAnyName(t *testing.T) {
	t.Parallel()
	s := newShell(t).withMySQL(migrations.UpSQL()).withMySQLClient(testenv.SharedMySQL(t))
	s.env = append(s.env, "LC_ALL=C", "TABLE=é`;; \\q '-- \"", "COLUMN=é \\c;; #", "LOCK=a'\n;;\xff/")
	s.mysql("CREATE TABLE `é``;; \\q '-- \"` (`é \\c;; #` INT); CREATE VIEW v AS SELECT * FROM `é``;; \\q '-- \"`")
	const settings = `echo 'SELECT @@character_set_client, @@lock_wait_timeout, @@sql_mode;'`
	s.want(`(`+settings+`; fenced triggers "$TABLE" "$LOCK" --by "$COLUMN"; `+settings+`) | mysql | uniq | wc -l`, 0, "^fenced: [^\n]*not UTF-8[^\n]*\n1\n$")
	s.want("echo 'INSERT INTO v VALUES (1)' | mysql", 1, `ZF004.*needs the lock a'\\n;;\\xff/1`)
	s.want(`fenced triggers "$TABLE" --drop | mysql && echo 'INSERT INTO v VALUES (1)' | mysql`, 0, "^$")
}

func TestMySQLClientStopsAtAnObstacle(t *testing.T) {
	t.Parallel()
	s := newShell(t).withMySQL(migrations.UpSQL()).withMySQLClient(testenv.SharedMySQL(t))
	s.want("fenced triggers invoice job | mysql", 0, "^$")
	s.mysql("RENAME TABLE invoice TO archive; CREATE TABLE invoice (id INT); CREATE TABLE plain (id INT) ENGINE=MyISAM")
	s.want("fenced triggers archive job | mysql", 1, "ERROR 1231[^\n]*first unprotect that name")
	s.want("fenced triggers invoice job | mysql", 1, "ERROR 1231[^\n]*then protect both tables")
	s.want("fenced triggers plain job/ --by id | mysql", 1, "ERROR 1231[^\n]*InnoDB")
	s.want("fenced check | grep tables..MySQL", 0, "^[^\n]*: archive is protected\n$")
}

func TestMySQLClientStopsAtRenamedTriggers(t *testing.T) {
	t.Parallel()
	s := newShell(t).withMySQL(migrations.UpSQL()).withMySQLClient(testenv.SharedMySQL(t))
	s.want(`fenced triggers invoice job | sed -E 's/(TRIGGER fenced_\w+(insert|update|delete)) /\1_gho /' | mysql`, 0, "^$")
	for _, args := range []string{"other", "--drop"} {
		s.want("fenced triggers invoice "+args+" | mysql", 1, "ERROR 1231[^\n]*a tool has renamed")
	}
}

func TestMySQLClientStopsIfTheTriggersCouldNotReadTheColumn(t *testing.T) {
	t.Parallel()
	server := testenv.SharedMySQL(t)
	s := newShell(t).withMySQL(migrations.UpSQL()).withMySQLClient(server)
	account, err := mysqldriver.ParseDSN(server.NewAccount(t, s.db, "TRIGGER ON *"))
	must(t, err)
	login := shellWords("--user="+account.User, "--password="+account.Passwd)
	s.want(`sed -i -E "s/'--user=\S+ '--password=\S+/`+login+`/" mysql`, 0, "^$")
	s.want("fenced triggers invoice invoice/ --by id | mysql", 1, "ERROR 114[23][^\n]*SELECT command denied")
	if got := s.mysql("SHOW TRIGGERS"); got != "[]" {
		t.Errorf("got the triggers %s, want none", got)
	}
}

func TestMySQLCheckFindsWhatBreaksAProtectedTable(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	server := testenv.NewMySQL(t, "--log-bin", "--binlog-format=STATEMENT")
	s := newShell(t)
	s.db = server.NewDatabase(t)
	s.env = append(s.env, "FENCED_MYSQL="+server.DirectDSN(s.db))
	s.withMySQLClient(server)
	server.Do(t, s.db, migrations.UpSQL()+"CREATE TABLE invoice (id INT)")
	s.want("fenced check", 0, "warning +replication .MySQL.: binlog_format is STATEMENT")
	s.want("fenced triggers invoice job | mysql; fenced check", 1, "critical +replication .MySQL.[^\n]*\n +remedy: set it to ROW")

	server.Do(t, "", "SET GLOBAL binlog_format = MIXED")
	s.want("fenced check --json | jq -r '.findings[].name' | grep -e tables -e replication", 0, "^tables\n$")
	s.want("fenced triggers invoice --drop | grep -v _update | mysql; fenced check", 1, "critical +tables .MySQL.: invoice has an incomplete set")
}

func TestTriggersRefusesBadInput(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	for args, message := range map[string]string{
		"":                       "usage",
		"t":                      "usage",
		"t a b":                  "usage",
		"t a --drop":             "usage",
		"t --drop --by c":        "usage",
		"t --by c":               "usage",
		"'' a":                   "table is empty",
		"t ''":                   "is empty",
		"t a --by ''":            "column is empty",
		"$'t\\n-- +goose Up' a":  "unprintable",
		"t a --by $'\\e'":        "unprintable",
		"t a --for flyway":       "--for must be",
		"t a --postgres host=db": "for MySQL",
	} {
		s.want("fenced triggers "+args, 1, "^fenced: [^\n]*"+message+"[^\n]*\n$")
	}
}

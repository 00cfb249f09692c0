package main

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/internal/testenv"
	migrations "github.com/fenced-go/fenced/migrations/mysql"
)

// mysqlJob is a job for "fenced run" that writes to MySQL. Given an argument, it also leaves a
// transaction open.
func mysqlJob() int {
	if err := writeUnderFence(context.Background()); err != nil {
		_, _ = fmt.Fprintln(os.Stdout, err)
		return 1
	}
	return 0
}

func writeUnderFence(ctx context.Context) error {
	fence, err := fencedstore.ParseFence(os.Getenv("FENCED_FENCE"))
	if err != nil {
		return err
	}
	db, err := mysql.OpenSQL("mysql", os.Getenv("BILLING_DSN"), nil)
	if err != nil {
		return err
	}
	ctx = fencedstore.NewContext(ctx, fence) // fenced run has claimed it
	_, err = db.ExecContext(ctx, "UPDATE invoice SET paid = true")
	if err != nil || len(os.Args) == 1 {
		return err
	}
	if _, err := db.BeginTx(ctx, nil); err != nil {
		return err
	}
	_, _ = fmt.Fprintln(os.Stdout, "ready")
	<-time.After(within) // blocks until fenced kills the job
	return nil
}

// withMySQL adds a database with the table invoice, and the program mysql-job.
func (s *shell) withMySQL(script string) *shell {
	server := testenv.SharedMySQL(s.t)
	s.db = server.NewDatabase(s.t)
	s.env = append(s.env, "FENCED_MYSQL="+server.DirectDSN(s.db), "BILLING_DSN="+server.DirectDSN(s.db))
	s.mysql(script + "CREATE TABLE invoice (paid BOOL); INSERT INTO invoice VALUES (false)")
	must(s.t, os.Symlink("fenced", filepath.Join(s.dir, "mysql-job")))
	return s
}

func (s *shell) mysql(query string) string {
	s.t.Helper()
	return fmt.Sprint(testenv.SharedMySQL(s.t).Do(s.t, s.db, query))
}

func TestMySQLMigrateAndCheck(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withMySQL("")
	s.want("fenced check", 1, "^critical schema .MySQL.*remedy: run fenced migrate up")
	s.want("fenced run job -- echo ran", 125, "fenced migrate up")
	s.want("fenced status job", 1, "marks are not shown.*fenced migrate up.*state +free")
	s.want("fenced migrate status --json", 0, `^{"version":1,"file":"00001_fences.sql","state":"pending"}\n$`)
	s.want("fenced migrate up && fenced migrate up", 0, "^applied +00001.*up to date")
	s.want("fenced check 2>&1 >/dev/null", 0, "^$")
	s.want("fenced migrate sql | diff - <(FENCED_MYSQL= fenced migrate sql --dialect MariaDB) && fenced migrate sql --sql-migrate", 0, `^-- \+migrate Up.*InnoDB`)
	s.want("fenced migrate sql --dialect oracle", 1, "must be postgres")
	s.want("fenced check --mysql '"+testenv.SharedMySQL(t).NewAccount(t, s.db, "SELECT ON *")+"'", 1, "^critical rights .MySQL")
	s.mysql("DELETE FROM fenced_state")
	s.want("fenced check || fenced migrate up && fenced run job -- echo ran", 0, "critical schema.*applied.*ran")
	s.mysql("ALTER TABLE fenced_marks ENGINE=MyISAM")
	s.want("fenced check", 1, "^critical settings .MySQL.*ENGINE=InnoDB.*warning +engine")
}

func TestMySQLRunFencesAGoChild(t *testing.T) {
	t.Parallel()
	s := newShell(t).withMySQL(migrations.UpSQL())
	s.want("fenced run job --once a -- sh -c 'fenced raise -y && mysql-job; true'", 76, "stale.*the database says")
	if got := s.mysql("SELECT paid FROM invoice"); got != "[[0]]" {
		t.Errorf("a stale child wrote: %s", got)
	}
	s.want("for i in 1 2; do fenced run job -q --once a -- sh -c 'mysql-job && echo ran$PGOPTIONS' 2>/dev/null; done", 0, "^ran\n$")
	if got := s.mysql("SELECT paid FROM invoice"); got != "[[1]]" {
		t.Errorf("the holder's child did not write: %s", got)
	}
}

func TestMySQLStatusEvictAndRelease(t *testing.T) {
	t.Parallel()
	s := newShell(t).withMySQL(migrations.UpSQL())
	holder := s.start("fenced run job --label first -- mysql-job hang", "ready")
	s.want("fenced status job", 0, `holder +first.*session +connection \d+, user "\w+" at \S+, Sleep for \S+\n$`)
	s.want("fenced list --json | jq -e '.fence == .mark.id and .mark.sessions[0].pid > 0'", 0, "true")
	s.want("fenced evict job -y", 0, "Sessions ended: 1 ")
	s.want(releaseJob+" -y", 0, "in database \""+s.db+"\".*Released")
	s.wantExit(holder, 76, "released by force")
}

func TestMySQLSaysThatSessionsOfOtherAccountsMayBeHidden(t *testing.T) {
	t.Parallel()
	s := newShell(t).withMySQL(migrations.UpSQL())
	server := testenv.SharedMySQL(t)
	withoutProcess := " --mysql '" + server.NewAccount(t, s.db, "ALL ON *") + "'"
	withProcess := " --mysql '" + server.NewAccount(t, s.db, "ALL ON *", "PROCESS ON *.*") + "'"
	// The first job plays a stale holder with an open transaction, and the second its successor.
	// The --prefix flag lets both hold the lock at once.
	s.start("fenced run job --prefix older -- mysql-job hang", "ready")
	s.start("env FENCED_MYSQL= fenced run job -- "+untilGo, "ready")

	s.want("fenced status job"+withoutProcess, 0, "note +The claim may be waiting.*PROCESS.*note +The holder has not claimed")
	s.want("fenced evict job -y"+withoutProcess, 0, "^No transaction is open on job.\n.*PROCESS")
	s.want("fenced status job"+withProcess, 0, "Sleep for \\S+\nnote +The holder's claim waits[^\n]*\n$")
}

func TestMySQLWaiterKeepsNoConnection(t *testing.T) {
	t.Parallel()
	s := newShell(t).withMySQL(migrations.UpSQL())
	holder := s.start("env FENCED_MYSQL= fenced run job -- "+untilGo, "ready")
	waiter := s.start("fenced run job -- mysql-job", "waiting")
	testenv.Eventually(t, within, "the waiter has no connection", func() bool {
		return s.mysql("SELECT COUNT(*) FROM information_schema.processlist WHERE db = DATABASE() AND id <> CONNECTION_ID()") == "[[0]]"
	})
	s.write("go", "")
	s.wantExit(holder, 0, "")
	s.wantExit(waiter, 0, "^fenced: waiting[^\n]*\n$")
}

func TestMySQLRaiseAndForget(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withMySQL(migrations.UpSQL())
	rows := make([]string, 2500)
	for i := range rows {
		rows[i] = fmt.Sprintf("('%d', %[1]d, '', NOW() - INTERVAL 9 DAY)", i+1)
	}
	s.mysql("INSERT INTO fenced_marks VALUES " + strings.Join(rows, ","))
	s.want("fenced raise -y", 1, "pass --to")
	s.want("fenced raise -y --to 11", 0, "raised: 10\n")
	s.want("fenced forget -y --one-counter", 0, "deleted: 0\n")
	s.want("fenced forget -y --one-counter --older-than 7d", 0, "deleted: 2490\n")
	s.want("fenced status 99", 0, "2500, no claim on record")
}

func TestMySQLAddressesAsTyped(t *testing.T) {
	t.Parallel()
	s, server := newShell(t).withMySQL(migrations.UpSQL()), testenv.SharedMySQL(t)
	user, _, _ := strings.Cut(server.NewAccount(t, s.db, "SELECT ON *"), ":")
	const password = "/sesame:@%?#)"
	s.mysql("ALTER USER " + user + " IDENTIFIED BY '" + password + "'")
	for _, address := range []string{
		user + ":" + password + "@tcp(" + server.DirectAddr() + ")/" + s.db + "?parseTime=true&charset=utf8mb4,utf8&loc=Local",
		` "mariadb://` + url.UserPassword(user, password).String() + "@" + server.DirectAddr() + "/" + s.db + `?reconnect=true" `,
	} {
		s.want("fenced status job --mysql '"+address+"'", 0, "free.*mark")
	}
}

func TestMySQLMistakesPrintNoPassword(t *testing.T) {
	t.Parallel()
	s, server := newShell(t), testenv.SharedMySQL(t)
	wrong := strings.NewReplacer("ADDR", server.DirectAddr(), "DSN", "'u:/sesame:x@tcp("+server.DirectAddr()+")/db'", "URL ", "mysql://u:sesame@"+server.DirectAddr()+"/db ")
	for line, want := range map[string]string{
		"fenced check --json --mysql DSN":                  "Access denied",
		"FENCED_MYSQL=URL fenced raise":                    "Access denied",
		"fenced check DSN":                                 "unknown command",
		"fenced raise --mysql DSN?timeout=5":               "missing unit",
		"fenced raise --mysql ''":                          "--mysql is empty",
		"fenced raise --postgres DSN":                      "pass it to --mysql",
		"fenced raise --postgres URL ":                     "pass it to --mysql",
		"fenced raise --mysql postgres://u:sesame@ADDR/db": "pass it to --postgres",
		"DATABASE_URL=URL fenced migrate up":               `FENCED_MYSQL="\$DATABASE_URL"`,
		"FENCED_POSTGRES=x fenced raise --mysql DSN":       "both --postgres and --mysql",
		"fenced rehearse --mysql DSN":                      "Postgres only",
	} {
		s.want(wrong.Replace(line), 1, want)
	}
	s.want(wrong.Replace("FENCED_MYSQL=DSN fenced list --help; fenced status DSN"), 0, `--mysql address.*u:\*\*\*@tcp`)
}

func TestMySQLOverTLSAndASocket(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t)
	s.want("for n in cert other; do openssl req -x509 -newkey rsa:2048 -nodes -keyout $n.key -out $n -subj /CN=$n -addext subjectAltName=DNS:localhost; done", 0, "")
	// The MySQL server may run as another user, who must be able to read this folder.
	dir, err := os.MkdirTemp("", "fenced-tls") //nolint:usetesting // the parent of t.TempDir is private
	must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	s.want("cp cert cert.key "+dir+" && chmod -R a+rwX "+dir, 0, "")
	server := testenv.NewMySQL(t, "--ssl-cert="+dir+"/cert", "--ssl-key="+dir+"/cert.key", "--ssl-ca="+dir+"/cert", "--socket="+dir+"/socket")
	db := server.NewDatabase(t)
	server.Do(t, db, "CREATE USER u IDENTIFIED BY 'sesame' REQUIRE SSL; CREATE USER x IDENTIFIED BY 'sesame' REQUIRE X509; CREATE USER s IDENTIFIED BY 'sesame'; GRANT ALL ON * TO u, x, s")
	for _, c := range []struct {
		user, query string
		code        int
		want        string
	}{
		{"u", "", 0, "pending"},
		{"u", "ssl-mode=DISABLED", 1, "Access denied"},
		{"u", "ssl-ca=cert", 0, "pending"},
		{"u", "ssl-ca=other", 1, "unknown authority"},
		{"u", "sslaccept=strict&sslcert=cert", 1, "IP SANs"},
		{"u", "sslaccept=strict&sslcert=cert&socket=" + dir + "/socket", 0, "pending"},
		{"u", "tls=true&socket=" + dir + "/socket", 1, "unknown authority"},
		{"x", "ssl-cert=cert&ssl-key=cert.key", 0, "pending"},
		{"s", "socket=" + dir + "/socket", 0, "pending"},
	} {
		s.want(fmt.Sprintf("fenced migrate status --mysql 'mysql://%s:sesame@%s/%s?%s'", c.user, server.DirectAddr(), db, c.query), c.code, c.want)
	}
}

func TestMySQLTenantsNeedNamesOfTheirOwn(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	server := testenv.SharedMySQL(t)
	for _, tenant := range []string{"north", "south"} {
		db := server.NewDatabase(t)
		server.Do(t, db, migrations.UpSQL())
		s.env = append(s.env, tenant+"="+server.DirectDSN(db))
	}
	loop := func(name string) string {
		return `for tenant in north south; do fenced run ` + name + ` -q --once day --mysql "${!tenant}" -- echo $tenant 2>/dev/null; done`
	}
	s.want(loop("billing"), 0, "^north\n$")
	s.want(loop("billing/$tenant"), 0, "^north\nsouth\n$")
}

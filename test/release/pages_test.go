package release_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

var (
	// step matches a Markdown shell block, or a Go block that follows "`name.go`:".
	step     = regexp.MustCompile("(?s)```sh\n(.*?)```|`(\\w+\\.go)`:\n\n```go\n(.*?)```")
	expected = regexp.MustCompile("(?m)^# (.*)")
)

func readPage(t *testing.T, name string) string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(root, name))
	check(t, err)
	return string(page)
}

// cutPage is strings.Cut, but fails the test if the separator is missing.
func cutPage(t *testing.T, page, text string) (before, after string) {
	t.Helper()
	before, after, found := strings.Cut(page, text)
	if !found {
		t.Fatalf("the page has other steps than this test knows: %q is missing", text)
	}
	return before, after
}

// follow executes a Markdown page in one shell: it runs the sh blocks and saves the Go blocks as
// files. Comment lines in the sh blocks are the expected output, in order.
func follow(t *testing.T, dir string, env []string, page string) {
	t.Helper()
	var script strings.Builder
	var want []string
	for _, m := range step.FindAllStringSubmatch(page, -1) {
		commands, file, content := m[1], m[2], m[3]
		if file != "" {
			fmt.Fprintf(&script, "cat >%s <<'END_OF_FILE'\n%sEND_OF_FILE\n", file, content)
		} else {
			script.WriteString(commands)
		}
		for _, comment := range expected.FindAllStringSubmatch(m[1], -1) {
			want = append(want, regexp.QuoteMeta(comment[1]))
		}
	}
	cmd := exec.CommandContext(t.Context(), "bash", "-ec", script.String())
	cmd.Dir, cmd.Env = dir, env
	p := testenv.Start(t, cmd)
	err := p.Wait(t, 10*time.Minute) // the build cache may be cold
	if err != nil || len(want) == 0 || !regexp.MustCompile("(?s)"+strings.Join(want, ".*")).MatchString(p.Output()) {
		t.Errorf("%v: want %q in:\n%s", err, want, p.Output())
	}
}

// The server addresses that docs/install.md uses.
const (
	redisAddr    = "127.0.0.1:6379"
	postgresAddr = "127.0.0.1:5432"
	superuserURL = "postgres://postgres@" + postgresAddr + "/postgres"
)

// newcomer simulates a new user who follows the docs in a fresh clone. Test servers on other ports
// replace the containers of docs/install.md.
type newcomer struct {
	clone     string
	env       []string
	postgres  *testenv.Postgres
	addresses *strings.Replacer
}

func newNewcomer(t *testing.T) newcomer {
	t.Helper()
	started := regexp.MustCompile(`(?m)^docker run -d -p (127\.0\.0\.1:\d+):`).FindAllStringSubmatch(readPage(t, "docs/install.md"), -1)
	if len(started) != 2 || started[0][1] != redisAddr || started[1][1] != postgresAddr {
		t.Fatalf("docs/install.md starts %q, want servers for %s and %s", started, redisAddr, postgresAddr)
	}
	server := testenv.NewPostgres(t) // not shared, because the docs create roles
	bin := t.TempDir()
	return newcomer{
		clone:    snapshot(t),
		postgres: server,
		addresses: strings.NewReplacer(
			redisAddr, testenv.NewRedis(t).DirectAddr(), superuserURL, server.DirectURL("postgres"), postgresAddr, server.DirectAddr(),
		),
		env: append(os.Environ(),
			// With -trimpath, all clones share the build cache.
			"GOFLAGS="+run(t, ".", "go", "env", "GOFLAGS")+" -trimpath",
			"GOBIN="+bin, "PATH="+bin+":"+os.Getenv("PATH"),
			"MAKEFLAGS=", "SUITES=", // keeps the README's "make test" from running any suite
		),
	}
}

// follow runs the commands in the Markdown text pages against the test's own servers.
func (n newcomer) follow(t *testing.T, pages string) {
	t.Helper()
	other := strings.NewReplacer(redisAddr, "", postgresAddr, "").Replace(pages)
	if regexp.MustCompile(`127\.0\.0\.1|localhost`).MatchString(other) {
		t.Fatal("the pages name a server that docs/install.md does not start")
	}
	follow(t, n.clone, n.env, n.addresses.Replace(pages))
}

func shellBlock(lines ...string) string { return "```sh\n" + strings.Join(lines, "\n") + "\n```\n" }

// lineOf returns the first line of file that begins with prefix, ignoring a leading "//\t".
func lineOf(t *testing.T, file, prefix string) string {
	t.Helper()
	m := regexp.MustCompile(`(?m)^(?://\t)?(` + regexp.QuoteMeta(prefix) + `.*)`).FindStringSubmatch(readPage(t, file))
	if m == nil {
		t.Fatalf("%s has no line with %q", file, prefix)
	}
	return m[1]
}

// The subtests run in order, on one pair of servers.
func TestPagesWorkFromAClone(t *testing.T) {
	n := newNewcomer(t)
	t.Run("README", func(t *testing.T) { n.follow(t, readPage(t, "README.md")) })
	t.Run("tutorial", n.followTutorial)
	t.Run("checklist", n.followChecklist)
	t.Run("command and runbook", n.followRunbook)
	t.Run("examples", n.runExamples)
	t.Run("pgx repository", n.followRepository)
	t.Run("installing", n.followInstalling)
	if changes := run(t, n.clone, "git", "status", "--porcelain"); changes != "" {
		t.Errorf("the pages have changed the clone:\n%s", changes)
	}
}

func (n newcomer) followTutorial(t *testing.T) {
	n.follow(t, readPage(t, "docs/getting-started.md"))
	if got := fmt.Sprint(n.postgres.Do(t, "postgres", "SELECT balance FROM account")); got != "[[44]]" {
		t.Errorf("the database has the balance %s, want 44: 100 - 30 - 1 - 30 + 5", got)
	}
	n.postgres.Do(t, "postgres", "DROP TABLE account, payment") // the examples have tables of their own
}

// followChecklist installs the schema as a role that is no superuser, and works as a restricted role.
func (n newcomer) followChecklist(t *testing.T) {
	checklist, roles := cutPage(t, readPage(t, "docs/production.md"), "\n### Roles\n")
	n.postgres.Do(t, "postgres", "CREATE ROLE bank_owner LOGIN PASSWORD 'secret'")
	n.postgres.Do(t, "postgres", "CREATE ROLE bank_app LOGIN PASSWORD 'secret'")
	n.postgres.Do(t, "postgres", "CREATE DATABASE bank OWNER bank_owner")
	n.follow(t, shellBlock(
		"OWNER_URL=postgres://bank_owner:secret@"+postgresAddr+"/bank",
		"export FENCED_REDIS="+redisAddr+" FENCED_POSTGRES=postgres://bank_app:secret@"+postgresAddr+"/bank",
	)+strings.ReplaceAll(roles, "grants app", "grants bank_app")+shellBlock(
		`psql -X "$OWNER_URL" -c "CREATE TABLE account AS SELECT 100 AS balance; GRANT SELECT, UPDATE ON account TO bank_app"`,
		`psql -X "$OWNER_URL" -c "SELECT fencedstore.protect('account', 'ledger', p_warn => true)"`,
		`psql -X "$FENCED_POSTGRES" -c "UPDATE account SET balance = balance + 5"`,
		`psql -X "$OWNER_URL" -Atc "SELECT role, table_name, operation, code FROM fencedstore.warnings"`,
		"# bank_app|public.account|UPDATE|ZF004",
		`psql -X "$OWNER_URL" -c "SELECT fencedstore.protect('account', 'ledger')"`,
		`fenced run ledger -- psql -X "$FENCED_POSTGRES" -c "UPDATE account SET balance = balance + 5"`,
		"# UPDATE 1",
		"fenced status ledger",
	)+checklist)
	if got := fmt.Sprint(n.postgres.Do(t, "bank", "SELECT balance FROM account")); got != "[[110]]" {
		t.Errorf("the database has the balance %s, want 110: 100 + 5 + 5", got)
	}
}

func (n newcomer) followRunbook(t *testing.T) {
	n.follow(t, shellBlock(lineOf(t, "docs/command.md", "export "), "fenced migrate up", "fenced run billing -- echo ran", "# ran"))

	runbook := readPage(t, "docs/operating.md")
	opening, _, _ := strings.Cut(runbook, "\n## ")
	_, rehearsing, _ := strings.Cut(runbook, "\n## Rehearsing\n")
	n.follow(t, opening+rehearsing)
}

func (n newcomer) runExamples(t *testing.T) {
	n.follow(t, shellBlock(
		lineOf(t, "examples/billing/README.md", "go run ./examples/billing -redis"),
		"# 0 duplicates, 1 stale writes refused",
		lineOf(t, "examples/transfer/main.go", "go run ./examples/transfer"),
	)+readPage(t, "examples/payment/README.md")+readPage(t, "examples/nightly/README.md"))
}

// followRepository runs examples/repository. It then copies the example's repository into a module of
// its own, and runs it as a role that cannot migrate.
func (n newcomer) followRepository(t *testing.T) {
	n.follow(t, readPage(t, "examples/repository/README.md"))

	n.postgres.Do(t, "postgres", "CREATE ROLE app LOGIN PASSWORD 'secret'")
	n.postgres.Do(t, "postgres", "CREATE DATABASE shop")
	n.postgres.Do(t, "shop", "CREATE TABLE demo_account AS SELECT 7 AS id, 100 AS balance")
	n.postgres.Do(t, "shop", "GRANT SELECT, UPDATE ON demo_account TO app")
	n.env = append(slices.Clone(n.env), "OWNER_URL="+n.postgres.DirectURL("shop"))

	install := readInstallPage(t)
	_, roles := cutPage(t, readPage(t, "docs/production.md"), "\n### Roles\n")
	enterService := shellBlock(
		"cp -R test/release/testdata/repository ../shop",
		"cp examples/repository/accounts.go examples/repository/fencing.go ../shop",
		"cd ../shop",
		"go mod init example.com/shop",
	)
	runService := shellBlock(
		`psql "$OWNER_URL" -c "SELECT fencedstore.protect_by('demo_account', 'id', 'account/')"`,
		"go run . postgres://app:secret@"+postgresAddr+"/shop "+redisAddr,
		`psql "$OWNER_URL" -Atc "SELECT 'the balance is ' || balance FROM demo_account"`,
		"# the balance is 42",
		`psql "$OWNER_URL" -c "UPDATE demo_account SET balance = 0" 2>&1 || true`,
		"# UPDATE on public.demo_account is refused",
	)
	n.follow(t, install.inClone+enterService+install.inModule+roles+runService)
}

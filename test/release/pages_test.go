package release_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

var (
	// A shell block, or a Go block under a heading that ends with the name of its file.
	step     = regexp.MustCompile("(?s)```sh\n(.*?)```|`(\\w+\\.go)`\n\n```go\n(.*?)```")
	expected = regexp.MustCompile("(?m)^# (.*)")
)

func readPage(t *testing.T, name string) string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(root, name))
	check(t, err)
	return string(page)
}

// follow does what page says, in one shell: it runs the shell blocks and saves the files. The
// comment lines of the shell blocks are the expected output, in order.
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

// Servers of the test stand in for the README's containers. All else is as it is written.
func checkReadmeAndGettingStarted(t *testing.T) {
	const redisAddr, postgresURL = "127.0.0.1:6379", "postgres://postgres@127.0.0.1:5432/postgres"
	pages := readPage(t, "README.md") + readPage(t, "docs/getting-started.md")
	container := regexp.MustCompile(`(?m)^docker run -d -p (127\.0\.0\.1:\d+):.*\n`)
	started := container.FindAllStringSubmatch(pages, -1)
	if len(started) != 2 || started[0][1] != redisAddr || !strings.Contains(postgresURL, started[1][1]) {
		t.Fatalf("the README starts %q, want servers for %s and %s", started, redisAddr, postgresURL)
	}
	pages = container.ReplaceAllString(pages, "")
	if other := strings.NewReplacer(redisAddr, "", postgresURL, "").Replace(pages); regexp.MustCompile(`127\.0\.0\.1|localhost`).MatchString(other) {
		t.Fatal("the pages name a server that the README does not start")
	}
	server := testenv.SharedPostgres(t)
	database := server.NewDatabase(t)
	pages = strings.NewReplacer(redisAddr, testenv.NewRedis(t).DirectAddr(), postgresURL, server.DirectURL(database)).Replace(pages)

	follow(t, t.TempDir(), append(os.Environ(), "GOFLAGS="+run(t, ".", "go", "env", "GOFLAGS")+" -modcacherw -trimpath"), pages)
	if got := fmt.Sprint(server.Do(t, database, "SELECT balance FROM wallet")); got != "[[70]]" {
		t.Errorf("the database has the balance %s, want 70", got)
	}
}

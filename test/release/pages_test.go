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
	// A shell block, or a Go block after a line that ends with the name of its file and a colon.
	step     = regexp.MustCompile("(?s)```sh\n(.*?)```|`(\\w+\\.go)`:\n\n```go\n(.*?)```")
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

// Servers of the test stand in for the containers. All else is as it is written.
func checkRequiredPages(t *testing.T) {
	const redisAddr, postgresAddr = "127.0.0.1:6379", "127.0.0.1:5432"
	const superuserURL = "postgres://postgres@" + postgresAddr + "/postgres"
	pages := readPage(t, "README.md") + readPage(t, "docs/getting-started.md") + readPage(t, "docs/production.md")
	container := regexp.MustCompile(`(?m)^docker run -d -p (127\.0\.0\.1:\d+):.*\n`)
	started := container.FindAllStringSubmatch(pages, -1)
	if len(started) != 2 || started[0][1] != redisAddr || started[1][1] != postgresAddr {
		t.Fatalf("the pages start %q, want servers for %s and %s", started, redisAddr, postgresAddr)
	}
	pages = container.ReplaceAllString(pages, "")
	if other := strings.NewReplacer(redisAddr, "", postgresAddr, "").Replace(pages); regexp.MustCompile(`127\.0\.0\.1|localhost`).MatchString(other) {
		t.Fatal("the pages name a server that they do not start")
	}
	server := testenv.NewPostgres(t) // the pages create roles
	pages = strings.NewReplacer(
		redisAddr, testenv.NewRedis(t).DirectAddr(), superuserURL, server.DirectURL("postgres"), postgresAddr, server.DirectAddr(),
	).Replace(pages)

	bin := t.TempDir()
	goFlags := run(t, ".", "go", "env", "GOFLAGS") + " -modcacherw -trimpath"
	follow(t, t.TempDir(), append(os.Environ(), "GOFLAGS="+goFlags, "GOBIN="+bin, "PATH="+bin+":"+os.Getenv("PATH")), pages)
	if got := fmt.Sprint(server.Do(t, "bank", "SELECT balance FROM account")); got != "[[80]]" {
		t.Errorf("the database has the balance %s, want 80: 100 - 30 + 5 + 5", got)
	}
}

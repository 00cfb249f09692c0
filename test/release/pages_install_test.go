package release_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

type installPage struct {
	inClone, inModule, contrib      string
	push, mirror, mirrorWithContrib string
	addTool, installTool            string
	vendor                          string
}

func readInstallPage(t *testing.T) installPage {
	t.Helper()
	var p installPage
	rest := readPage(t, "docs/install.md")
	p.inClone, rest = cutPage(t, rest, "\nImport a package of fenced in your code.")
	p.inModule, rest = cutPage(t, rest, "\n### OpenTelemetry and gRPC\n")
	p.contrib, rest = cutPage(t, rest, "\n## Builds without the clone\n")
	p.push, rest = cutPage(t, rest, "\nIn the same shell, change to the folder of your module")
	p.mirror, rest = cutPage(t, rest, "\nIf you import a `contrib` module")
	p.mirrorWithContrib, rest = cutPage(t, rest, "\n### The command in CI\n")
	p.addTool, rest = cutPage(t, rest, "\nIn CI, ")
	p.installTool, rest = cutPage(t, rest, "\n### From the folder vendor\n")
	p.vendor, _ = cutPage(t, rest, "\n## Servers for the examples\n")
	return p
}

// importing returns Markdown that tells follow to save a Go file that imports pkg.
func importing(file, pkg string) string {
	return fmt.Sprintf("`%s`:\n\n```go\npackage main\n\nimport _ %q\n```\n", file, module+"/"+pkg)
}

// newModule returns Markdown steps that create and enter a module. Its program imports fencedlock
// and prints "built".
func newModule(t *testing.T) string {
	t.Helper()
	return shellBlock("cd '"+t.TempDir()+"'", "go mod init example.com/service") +
		"`main.go`:\n\n```go\npackage main\n\nfunc main() { println(\"built\") }\n```\n" +
		importing("lock.go", "fencedlock")
}

// followInstalling runs the commands in docs/install.md. With vendoring or a Git mirror, the user's
// module must build even after the local clone of fenced is gone.
func (n newcomer) followInstalling(t *testing.T) {
	page := readInstallPage(t)
	importContrib := importing("otel.go", "contrib/otelfence") + importing("grpc.go", "contrib/grpcfence")
	removeClone := shellBlock("clone='"+n.clone+"'", `mv "$clone" "$clone.gone"`, `trap 'mv "$clone.gone" "$clone"' EXIT`)
	runProgram := shellBlock("go run .", "# built")

	// Run these two first: they download the dependencies that the offline subtests below need.
	// Each downloads different versions. Only "go mod download" fetches the version information of a
	// module that this platform does not build.
	download := shellBlock("go mod download")
	n.follow(t, page.inClone+newModule(t)+page.inModule+importContrib+page.contrib+download+page.vendor+removeClone+runProgram)
	n.follow(t, page.inClone+newModule(t)+page.inModule+page.addTool+download+runProgram)

	// Simulate a colleague who has only go.mod and go.sum, and an empty module cache.
	colleague := removeClone + shellBlock("export GOMODCACHE=$GOMODCACHE.colleague", "go mod download", "go mod tidy -diff") + runProgram
	const printed = "github.com/your-team/fenced"
	t.Run("mirror for a new module, and the command in CI", func(t *testing.T) {
		inCI := shellBlock("export GOBIN='"+t.TempDir()+"'") + page.installTool + shellBlock(
			`"$GOBIN/fenced" grants app`,
			"# GRANT USAGE",
			`"$GOBIN/fenced" --version | sed "s/${commit:0:12}/COMMIT/"`,
			"# -COMMIT",
		)
		n.withGitHost(t, printed).follow(t, page.push+newModule(t)+page.mirror+page.addTool+colleague+inCI)
	})
	t.Run("mirror with contrib in place of the clone", func(t *testing.T) {
		useClone := newModule(t) + page.inModule + importContrib + page.contrib
		n.withGitHost(t, printed).follow(t, page.inClone+page.push+useClone+page.mirrorWithContrib+colleague)
	})
	t.Run("mirror with contrib on another host", func(t *testing.T) {
		const other = "git.example.com/team/fenced.git"
		push := strings.ReplaceAll(page.push, printed, other)
		n.withGitHost(t, other).follow(t, push+newModule(t)+importContrib+page.mirrorWithContrib+colleague)
	})
}

// withGitHost returns a copy of n that works offline. Git redirects the mirror's URL to an empty
// local repository, and other modules come from the user's module cache.
func (n newcomer) withGitHost(t *testing.T, mirror string) newcomer {
	t.Helper()
	dir := t.TempDir()
	host, repository, _ := strings.Cut(mirror, "/")
	run(t, dir, "git", "init", "--quiet", "--bare", repository)
	writeFile(t, dir, "gitconfig", fmt.Sprintf(`
[url "file://%s/"]
	insteadOf = https://%s/
[protocol]
	allow = never
[protocol "file"]
	allow = always
`, dir, host))

	downloads := filepath.Join(run(t, ".", "go", "env", "GOMODCACHE"), "cache", "download")
	n.env = append(slices.Clone(n.env),
		"GIT_CONFIG_GLOBAL="+filepath.Join(dir, "gitconfig"),
		"GOPROXY=file://"+downloads,
		"GONOPROXY=", // so that the GOPRIVATE from docs/install.md takes effect
		"GOSUMDB=off",
		"GOMODCACHE="+filepath.Join(dir, "modules"),
		"GOFLAGS="+run(t, ".", "go", "env", "GOFLAGS")+" -trimpath -modcacherw",
	)
	return n
}

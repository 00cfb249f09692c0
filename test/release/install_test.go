package release_test

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

func linkedModules(t *testing.T, dir string) map[string]string {
	t.Helper()
	versions := make(map[string]string)
	for line := range strings.Lines(run(t, dir, "go", "list", "-deps", "-f", "{{with .Module}}{{.Path}} {{.Version}}{{end}}")) {
		path, version, _ := strings.Cut(strings.TrimSpace(line), " ")
		versions[path] = version
	}
	return versions
}

func TestServiceKeepsItsVersions(t *testing.T) {
	for pkg, otel := range map[string]string{
		"fencedlock":           "v1.30.0",
		"fencedstore/postgres": "v1.30.0",
		"fencedstore/s3compat": "v1.30.0",
		"migrations/migrate":   "v1.48.0", // goose raises an old version
	} {
		t.Run(pkg, func(t *testing.T) {
			dir := t.TempDir()
			check(t, os.CopyFS(dir, os.DirFS("testdata/service")))
			run(t, dir, "go", "mod", "edit", "-require=go.opentelemetry.io/otel@"+otel)
			run(t, dir, "go", "mod", "tidy")
			before := linkedModules(t, dir)
			if before["github.com/redis/go-redis/v9"] != "v9.24.1" || before["go.opentelemetry.io/otel"] != otel {
				t.Fatalf("the service starts with %v", before)
			}

			writeFile(t, dir, "fenced.go", "package main\n\nimport _ \""+module+"/"+pkg+"\"\n")
			run(t, dir, "go", "mod", "edit", "-replace="+module+"="+absRoot(t))
			run(t, dir, "go", "mod", "tidy")
			build(t, dir, "service")

			after := linkedModules(t, dir)
			delete(after, module)
			if pkg != "fencedlock" { // the other packages may add their driver's modules
				maps.DeleteFunc(after, func(path, _ string) bool { _, had := before[path]; return !had })
			}
			if !maps.Equal(before, after) {
				t.Errorf("the service's modules changed:\nbefore %v\nafter  %v", before, after)
			}
		})
	}
}

// The service starts with the minimum versions of the contrib module's go.mod.
func TestServiceKeepsItsVersionsWithContrib(t *testing.T) {
	for name, own := range map[string]struct {
		pkg, version string
		indirect     []string // minimum versions that are higher than pkg requires
	}{
		"otelfence": {pkg: "go.opentelemetry.io/otel", version: "v1.48.0"},
		"grpcfence": {pkg: "google.golang.org/grpc", version: "v1.86.0", indirect: []string{"golang.org/x/net@v0.62.0", "golang.org/x/text@v0.44.0"}},
	} {
		t.Run(name, func(t *testing.T) {
			dir, path := t.TempDir(), module+"/contrib/"+name
			check(t, os.CopyFS(dir, os.DirFS("testdata/service")))
			writeFile(t, dir, "own.go", "package main\n\nimport _ \""+own.pkg+"\"\n")
			run(t, dir, "go", "mod", "edit", "-require="+own.pkg+"@"+own.version)
			for _, minimum := range own.indirect {
				run(t, dir, "go", "mod", "edit", "-require="+minimum)
			}
			run(t, dir, "go", "mod", "tidy")
			before := linkedModules(t, dir)
			if before[own.pkg] != own.version {
				t.Fatalf("the service starts with %v", before)
			}

			writeFile(t, dir, "fenced.go", "package main\n\nimport _ \""+path+"\"\n")
			run(t, dir, "go", "mod", "edit", "-replace="+path+"="+absRoot(t)+"/contrib/"+name, "-replace="+module+"="+absRoot(t))
			run(t, dir, "go", "mod", "tidy")
			build(t, dir, "service")

			after := linkedModules(t, dir)
			maps.DeleteFunc(after, func(path, _ string) bool { return strings.HasPrefix(path, module) })
			if !maps.Equal(before, after) {
				t.Errorf("the service's modules changed:\nbefore %v\nafter  %v", before, after)
			}
			if graph := run(t, dir, "go", "mod", "graph"); strings.Contains(graph, "github.com/prometheus/client_golang") {
				t.Error("the service's module graph has a Prometheus client")
			}
		})
	}
}

// snapshot returns a clone whose main branch has the working tree, including uncommitted changes.
func snapshot(t *testing.T) (clone string) {
	t.Helper()
	clone = filepath.Join(t.TempDir(), "fenced")
	run(t, root, "git", "clone", "--quiet", ".", clone)
	run(t, clone, "git", "checkout", "--quiet", "-B", "main")
	run(t, clone, "git", "--work-tree="+absRoot(t), "add", "--all")
	run(t, clone, "git", "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "--quiet", "--allow-empty", "--message=snapshot")
	run(t, clone, "git", "reset", "--quiet", "--hard")
	run(t, clone, "git", "clean", "--quiet", "--force", "-d")
	return clone
}

// publish makes the go command download fenced from a local clone of the working tree.
func publish(t *testing.T) {
	t.Helper()
	config := t.TempDir()
	writeFile(t, config, "git", "[url \"file://"+snapshot(t)+"\"]\ninsteadOf = https://"+module+"\n")
	t.Setenv("GIT_CONFIG_GLOBAL", filepath.Join(config, "git"))
	t.Setenv("GIT_ALLOW_PROTOCOL", "file")

	// Use a temporary module cache, so that this test version of fenced stays out of the real one.
	// Dependencies are still copied from the real cache.
	downloads := filepath.Join(run(t, ".", "go", "env", "GOMODCACHE"), "cache", "download")
	t.Setenv("GOPROXY", "file://"+downloads+","+run(t, ".", "go", "env", "GOPROXY"))
	t.Setenv("GOMODCACHE", t.TempDir())
	t.Setenv("GONOPROXY", module)
	t.Setenv("GONOSUMDB", module)
}

// Install fenced as users do, from a module zip. The subtests share one published copy, because
// each new copy needs a full recompile.
func TestInstallFromGit(t *testing.T) {
	publish(t)
	t.Run("billing", checkInstalledBilling)
	t.Run("contrib modules", checkInstalledContrib)
	t.Run("command", checkInstalledCommand)
}

func checkInstalledBilling(t *testing.T) {
	redis, database := testenv.NewRedis(t), testenv.Database(t)
	bin := t.TempDir()
	t.Setenv("GOBIN", bin)
	// With -trimpath, later test runs can reuse the build cache despite their different GOMODCACHE.
	run(t, bin, "go", "install", "-modcacherw", "-trimpath", module+"/examples/billing@main")

	out := run(t, bin, "./billing", "-redis", "redis://"+redis.DirectAddr(), "-postgres", database)
	if want := "12 accounts, 12 invoices, 0 duplicates, 1 stale writes refused"; !strings.HasSuffix(out, want) {
		t.Errorf("want %q at the end of:\n%s", want, out)
	}
}

// checkInstalledContrib installs each contrib module as a user would. Go then ignores the module's
// replace directive, so its go.mod must require a real, recent enough version of fenced.
func checkInstalledContrib(t *testing.T) {
	files, err := filepath.Glob(root + "/contrib/*/go.mod")
	if err != nil || len(files) == 0 {
		t.Fatalf("%d modules: %v", len(files), err)
	}
	for _, file := range files {
		dir, path := t.TempDir(), module+"/contrib/"+filepath.Base(filepath.Dir(file))
		writeFile(t, dir, "main.go", "package main\n\nimport _ \""+path+"\"\n\nfunc main() {}\n")
		run(t, dir, "go", "mod", "init", "example.com/service")
		if !strings.Contains(readPage(t, "docs/install.md"), "\ngo mod edit -replace "+path+"=") {
			t.Errorf("the manual does not show how to get %s", path)
		}
		run(t, dir, "go", "get", "-modcacherw", path+"@main")
		run(t, dir, "go", "run", "-modcacherw", "-trimpath", ".")
	}
}

func checkInstalledCommand(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("GOBIN", dir)
	run(t, dir, "go", "install", "-modcacherw", "-trimpath", module+"/cmd/fenced@main")

	database := testenv.Database(t)
	run(t, dir, "./fenced", "migrate", "up", "--postgres", database)
	out := run(t, dir, "./fenced", "run", "job", "--redis", testenv.NewRedis(t).Addr(), "--postgres", database, "--", "echo", "ran")
	if out != "ran" {
		t.Errorf("got %q, want the job's output", out)
	}
}

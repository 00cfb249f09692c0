package testenv_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestMakeSharesAContainerForEachMissingServer(t *testing.T) {
	t.Parallel()
	const lackingBoth = "LACKING=postgres redis"
	const redis = "redis://127.0.0.1:6379"
	const postgres = "postgres://postgres@127.0.0.1:5432/postgres?sslmode=disable"
	for name, c := range map[string]struct{ env, want []string }{
		"local servers": {
			want: []string{"all"},
		},
		"no local server": {
			env:  []string{lackingBoth},
			want: []string{"integration", "examples " + redis + " " + postgres, "others " + postgres},
		},
		"a local Postgres": {
			env:  []string{"LACKING=redis"},
			want: []string{"integration", "examples " + redis, "others"},
		},
		"no image": {
			env:  []string{lackingBoth, "FENCED_TEST_NO_PULL=1"},
			want: []string{"integration", "examples", "others"},
		},
		"no engine": {
			env:  []string{lackingBoth, "ENGINE=false"},
			want: []string{"integration", "examples", "others"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runs, output := runMake(t, "test", c.env...)
			if !slices.Equal(runs, c.want) {
				t.Errorf("got the runs %q, want %q:\n%s", runs, c.want, output)
			}
		})
	}
}

func TestMakeRunsAPackageForEachPairOfCores(t *testing.T) {
	t.Parallel()
	for env, want := range map[string]string{
		"CORES=3":  " -p 1 ",
		"CORES=4":  " -p 2 ",
		"CORES=64": " -p 6 ",
		"CORES=8 FENCED_TEST_POSTGRES_URL=postgres://127.0.0.1/shared": " -p 1 ",
	} {
		if _, output := runMake(t, "test", strings.Fields(env)...); !strings.Contains(output, want) {
			t.Errorf("%s: want%sin:\n%s", env, want, output)
		}
	}
}

func TestMakePutsUnpackedPackagesOnThePath(t *testing.T) {
	t.Parallel()
	const want = "path: /my home/redis:/my home/postgres:/"
	if _, output := runMake(t, "test", "UNPACKED=/my home/redis\n/my home/postgres"); !strings.Contains(output, want) {
		t.Errorf("want %q in:\n%s", want, output)
	}
}

func TestMakeFlakesVariesGOMAXPROCS(t *testing.T) {
	t.Parallel()
	runs, output := runMake(t, "flakes", "ROUNDS=5")
	want := []string{"all 16", "all 8", "all 12", "all 4", "all 2"}
	if !slices.Equal(runs, want) || strings.Count(output, "beside busy loops") != 1 {
		t.Errorf("got the runs %q, want %q, one beside busy loops:\n%s", runs, want, output)
	}
}

func TestInstallNamesHomebrewsPackagesOnMacOS(t *testing.T) {
	t.Parallel()
	const script = `set -e
		for program in bash dirname mktemp rm sed uniq; do ln -s "$(command -v $program)" "$1"; done
		printf '#!/bin/sh\necho Darwin\n' >"$1/uname"
		chmod +x "$1/uname"
		PATH=$1 FENCED_TEST_S3_SERVER=given ./install.sh`
	out, err := exec.CommandContext(t.Context(), "bash", "-c", script, "bash", t.TempDir()).CombinedOutput()
	if !regexp.MustCompile(`^install: missing here: brew install redis (postgresql@18 )?mariadb [a-z ]*\n$`).Match(out) {
		t.Errorf("got %v and %q, want Homebrew's names", err, out)
	}
}

// runMake runs "make target" with stubs of go and docker. runs has a line per test run, with its
// packages, server URLs and GOMAXPROCS.
func runMake(t *testing.T, target string, env ...string) (runs []string, output string) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "my code")
	cmd := exec.CommandContext(t.Context(), "bash", "testdata/stubbed-make.sh", dir, target)
	cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir}, env...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
	for _, match := range regexp.MustCompile(`(?m)^run: (.*)`).FindAllSubmatch(out, -1) {
		runs = append(runs, string(match[1]))
	}
	return runs, string(out)
}

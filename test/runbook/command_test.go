package runbook_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

// host runs the fenced command against its own Redis server.
type host struct {
	t       *testing.T
	program string
	redis   *testenv.Redis
}

func (h host) start(args ...string) *testenv.Process {
	h.t.Helper()
	cmd := exec.CommandContext(h.t.Context(), h.program, args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "FENCED_REDIS=" + h.redis.Addr()}
	return testenv.Start(h.t, cmd)
}

// startJob starts "fenced run" with a long-running job, and waits until the job is running.
func (h host) startJob(flags ...string) *testenv.Process {
	h.t.Helper()
	args := append([]string{"run", "job"}, flags...)
	p := h.start(append(args, "--", "sh", "-c", "echo ready; exec sleep 600")...)
	testenv.Eventually(h.t, patience, "the job runs", func() bool { return strings.Contains(p.Output(), "ready") })
	return p
}

// wantSection waits for p to fail, and checks that the runbook maps its last line to section.
func (h host) wantSection(p *testenv.Process, section string, d diagnosis) {
	h.t.Helper()
	if p.Wait(h.t, 2*patience) == nil {
		h.t.Fatalf("the command has succeeded: %s", p.Output())
	}
	lines := strings.Split(strings.TrimSpace(p.Output()), "\n")
	wantSection(h.t, lines[len(lines)-1], section, d)
}

func (h host) checkFinds(pattern string, flags ...string) diagnosis {
	return func() {
		h.t.Helper()
		p := h.start(append([]string{"check"}, flags...)...)
		_ = p.Wait(h.t, 2*patience)
		if !regexp.MustCompile(pattern).MatchString(p.Output()) {
			h.t.Errorf("fenced check says %q, want %s", p.Output(), pattern)
		}
	}
}

func buildCommand(t *testing.T) (program string) {
	t.Helper()
	program = filepath.Join(t.TempDir(), "fenced")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-C", "../..", "-o", program, "./cmd/fenced").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return program
}

func TestFailuresOfTheCommandHaveTheirRows(t *testing.T) {
	t.Parallel()
	program := buildCommand(t)
	failures := map[string]func(host){
		"Redis is flushed under a job": func(h host) {
			job := h.startJob("--ttl", "9s")
			h.redis.Do(h.t, "FLUSHALL")
			h.wantSection(job, dataLost, nil)
		},
		"Redis goes down under a job": func(h host) {
			job := h.startJob("--ttl", "3s")
			h.redis.Proxy.Refuse()
			h.wantSection(job, lockLost, h.checkFinds(redisIsDown))
		},
		"the job takes too long": func(h host) { h.wantSection(h.startJob("--max-hold", "1s"), lockLost, nil) },
		"the lock is held": func(h host) {
			h.startJob()
			h.wantSection(h.start("run", "job", "--no-wait", "--", "true"), doesNotStart, nil)
		},
		"the synchronous standby is absent": func(h host) {
			testenv.SkipIfShort(h.t) // the claim waits for a minute
			server := testenv.NewPrimary(h.t, "-c", "synchronous_standby_names=north")
			address := server.DirectURL("postgres")
			testdb.Migrate(h.t, address+"&synchronous_commit=local")
			flag := "--postgres=" + address
			h.wantSection(h.start("run", "job", flag, "--", "true"), cannotTake, h.checkFinds("synchronous_standby_names is north", flag))
		},
	}
	for name, outage := range redisOutages {
		failures["Redis "+name] = func(h host) {
			outage.begin(h.t, h.redis)
			h.wantSection(h.start("run", "job", "--wait", "2s", "--", "true"), cannotTake, h.checkFinds(outage.finding))
		}
	}
	for flag, open := range map[string]func(*testing.T) (string, *testenv.Proxy){"--postgres": newPostgres, "--mysql": newMySQL} {
		failures[flag+" is down"] = func(h host) {
			address, proxy := open(h.t)
			proxy.Refuse()
			h.wantSection(h.start("run", "job", flag, address, "--", "true"), cannotTake, h.checkFinds(databaseIsDown, flag, address))
		}
		failures[flag+" goes down while the run waits"] = func(h host) {
			address, proxy := open(h.t)
			holder := h.startJob("--ttl", "3s")
			waiter := h.start("run", "job", flag, address, "--", "true")
			testenv.Eventually(h.t, patience, "the run waits", func() bool { return strings.Contains(waiter.Output(), "waiting for") })
			proxy.Refuse()
			holder.Kill(h.t)
			h.wantSection(waiter, cannotTake, h.checkFinds(databaseIsDown, flag, address))
		}
	}
	for name, provoke := range failures {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			provoke(host{t, program, testenv.NewRedis(t)})
		})
	}
}

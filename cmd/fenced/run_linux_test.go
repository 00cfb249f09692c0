package main

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

const (
	holdJob    = "fenced run job --label first -- sh -c 'echo ready; exec sleep 600'"
	releaseJob = "fenced release job --fence $(fenced status job --json | jq .fence)"
	psql       = `psql -X "$FENCED_POSTGRES" `
)

func TestRunPassesStreamsFenceAndStatus(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.want(`echo in | fenced run job -- sh -c 'cat; echo "$0" ${FENCED_FENCE#$FENCED_FENCE_ID:}; exit 3' '$x --y'`, 3, `^in\n\$x --y [0-9a-f]{32}:job\n$`)
	s.want(`fenced run job -n -- sh -c 'kill -9 $$'`, 137, "^$")
	s.want("fenced run job --keep-for 1h -- no-such-program", 127, "not found")
	s.want("echo text >bad; chmod +x bad; fenced run job -n -- ./bad", 126, "exec format")
	s.want("fenced run job -n -- fenced run other -- fenced run job -- true", 125, "not reentrant")
	s.want("fenced run user:a@b --keep-for 1h -- true && fenced run user:a@b -n -- true", 75, "user:a@b")
	s.want("fenced run job -n --keep-for 1h -- true && fenced status job && fenced run job -n -- true", 75, "state +kept")
}

func TestRunWaitsOrGivesUp(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	holder := s.start(holdJob, "ready")
	for flags, code := range map[string]int{"--no-wait": 75, "--wait 0": 75, "--wait 2s": 75, "-n -E 0": 0} {
		s.want("fenced run job "+flags+" -- false", code, `held by fence \d+ \(first\)\n$`)
	}
	interrupted, next := s.start("fenced run job -- echo ran", "held by first"), s.start("fenced run job -- echo ran", "held by first")
	must(t, syscall.Kill(interrupted.Pid(), syscall.SIGTERM))
	s.wantExit(interrupted, 143, `\d\n$`)
	must(t, syscall.Kill(holder.Pid(), syscall.SIGTERM))
	s.wantExit(holder, 143, "^ready\n$")
	s.wantExit(next, 0, "ran\n$")
}

func TestRunKeepsTheLockWhileItsChildHandlesASignal(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	p := s.start(`fenced run job --ttl 2s -- sh -c 'trap "sleep 3; fenced status job; exit 4" USR1; echo ready; for i in $(seq 600); do sleep .1; done'`, "ready")
	must(t, syscall.Kill(p.Pid(), syscall.SIGUSR1))
	s.wantExit(p, 4, "state +held")
}

// wantEnded waits for the process whose ID is in the file pid.
func (s *shell) wantEnded() {
	s.t.Helper()
	pid, err := os.ReadFile(s.dir + "/pid")
	must(s.t, err)
	testenv.Eventually(s.t, within, "the process ends", func() bool {
		stat, err := os.ReadFile("/proc/" + strings.TrimSpace(string(pid)) + "/stat")
		return err != nil || strings.Contains(string(stat), ") Z ")
	})
}

func TestNoProcessOutlivesTheLock(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	const stubborn = `fenced run job --ttl 3s --kill-after 100ms -- sh -c 'trap "" TERM; sleep 600 & echo $! >pid; echo ready; %s'`
	s.want(fmt.Sprintf(stubborn, "exit"), 0, "^ready\n$")
	s.wantEnded()

	p := s.start(fmt.Sprintf(stubborn, "wait"), "ready")
	s.want(releaseJob+" --yes", 0, "can still write.*Released")
	s.wantExit(p, 76, "released by force")
	s.wantEnded()

	p = s.start(`fenced run job -- sh -c 'echo $$ >pid; echo ready; exec sleep 600'`, "ready")
	must(t, syscall.Kill(p.Pid(), syscall.SIGKILL))
	s.wantEnded()
}

func TestPsqlIsFenced(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	const insert = `-c "insert into t values ('v')"`
	s.sql(`create table u (); select fencedstore.protect('u', E'ü \\\\\n\t-c x=''')`)
	s.want(`PGOPTIONS='-c work_mem=7MB' fenced run job -- fenced run $'ü \\\n\t-c x=\'' -- `+psql+insert+" -c 'truncate u' -c 'show work_mem'", 0, "INSERT 0 1\nTRUNCATE.*7MB")
	s.want("fenced run other -- "+psql+insert, 1, "ERROR")
	s.want("fenced run job --no-pgoptions -- "+psql+insert, 1, "ERROR")
	// Redis still has the lock, and psql exits with 0.
	s.want("fenced run job -- "+psql+"-c 'select fencedstore.raise()' "+insert+" -c 'select'", 76, "ERROR.*\nfenced: .*is stale")
	if got := s.sql("table t"); got != "[[v]]" {
		t.Errorf("got %s", got)
	}
}

const openTransaction = psql + `-c begin -c "insert into t values ('first')" -c '\! echo ready; until [ -e go ]; do sleep .05; done' -c commit`

func TestSuccessorEvictsAStoppedPsql(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	first := s.start("fenced run job --ttl 2s -- "+openTransaction, "ready")
	first.Pause(t)
	s.want("touch go; fenced run job -- "+psql+`-c "insert into t values ('second')"`, 0, "evicted")
	first.Resume(t)
	s.wantExit(first, 76, "lost")
	if got := s.sql("table t"); got != "[[second]]" {
		t.Errorf("got %s", got)
	}
}

// script gives an interactive bash a real pseudo-terminal.
func TestKeysOfATerminal(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	cmd := s.command("TERM=dumb HISTFILE= exec env --default-signal script -qec 'bash --norc' /dev/null")
	stdin, keyboard := testenv.Pipe(t)
	cmd.Stdin = stdin
	p := testenv.Start(t, cmd)
	for _, step := range [][2]string{
		{"PS1='<$?>'\n", "<0>"},
		{"fenced run job -- sed 's/^/got /'\none\n", "got one"},
		{"\x1a", "<148>"}, // Ctrl-Z
		{"fg\ntwo\n", "got two"},
		{"\x03", "<130>"}, // Ctrl-C
		{"fenced run job -n -- sed 's/^/got /;q7' /dev/tty </dev/null\nthree\n", "<7>"},
		{"sh -c 'fenced run job -n -- true && read code && exit $code'\n9\n", "<9>"}, // the terminal was given back
		{"fenced run job --keep-for 1h -- true; PS1='[$?]'; fenced run job -- true\n", "waiting"},
		{"\x03", "[130]"},
	} {
		_, err := keyboard.WriteString(step[0])
		must(t, err)
		s.await(p, step[1])
	}
}

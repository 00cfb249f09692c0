package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

// eachLock runs test twice: with $LOCK set to a flock command, and to "fenced run".
func eachLock(t *testing.T, test func(s *shell)) {
	t.Helper()
	for name, prefix := range map[string]string{"flock": "flock lockfile", "fenced": "fenced run job --quiet --"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShell(t)
			s.env = append(s.env, "LOCK="+prefix)
			test(s)
		})
	}
}

func TestShellHabitsWorkAsWithFlock(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	eachLock(t, func(s *shell) {
		s.write("plain", `echo "no shebang $1"`)
		s.write("daemon", `for fd in $(ls /proc/$$/fd); do eval "exec $fd>&-"; done; exec sleep 60`)
		for _, c := range []struct {
			line string
			code int
			want string
		}{
			// In the first four cases, the second command must wait for the first one's background
			// process.
			{`$LOCK bash -c 'seq 100000 > >(sleep .3; gzip >out.gz)'; $LOCK zcat out.gz | tail -1`, 0, "100000\n"},
			{`$LOCK sh -c '(sleep .3; echo late >a) & exit 3'; echo $?; $LOCK cat a`, 0, "3\nlate\n"},
			{`$LOCK sh -c 'timeout 1h sh -c "sleep .3; echo late >b" &'; $LOCK cat b`, 0, "late\n"},
			{`$LOCK setsid -f sh -c 'sleep .3; echo late >c'; $LOCK cat c`, 0, "late\n"},
			{`$LOCK sh -c 'setsid bash daemon & echo $! >pid'; $LOCK kill $(cat pid)`, 0, ""},
			{`$LOCK ./plain 'a b'; PATH=.:${PATH#*:}:$PWD $LOCK plain c`, 0, "no shebang a b\nno shebang c\n"},
			{`$LOCK sh -c 'cat <&3; cat <&4; cat $0' <(echo five) 3<<<three 4<<<four`, 0, "three\nfour\nfive\n"},
			{`$LOCK printf %s $'\xff' '' | od -An -tx1`, 0, " ff\n"},
			{`$LOCK yes | head -1`, 141, "y\n"},
			{`nohup $LOCK sh -c 'kill -HUP $$; echo alive' </dev/null`, 0, "alive\n"},
			{`umask 027; ulimit -Sn 77; $LOCK sh -c 'umask; ulimit -Sn'`, 0, "0027\n77\n"},
			{`$LOCK sh -c 'kill -INT $$'; echo $?`, 0, "130\n"},
			{`(exec > >(sleep .3; cat >log; touch logged); exec $LOCK echo out); until [ -e logged ]; do sleep .05; done; cat log`, 0, "out\n"},
		} {
			s.want(c.line, c.code, "^"+c.want+"$")
		}
	})
}

func TestInterruptStopsAScriptAsWithFlock(t *testing.T) {
	t.Parallel()
	eachLock(t, func(s *shell) {
		p := s.start(`env --default-signal bash -c '$LOCK sh -c "echo ready; exec sleep 600"; echo next'`, "ready")
		must(s.t, syscall.Kill(-p.Pid(), syscall.SIGINT))
		s.wantExit(p, -1, "^ready\n$")
	})
}

// worker is a script that ignores SIGTERM.
// nextJob is a command that takes the lock, and fails if worker is still running.
const (
	worker  = `trap '' TERM; echo $$ >pid; echo ready; exec sleep 600`
	nextJob = `fenced run job --quiet -- sh -c '! grep -sv ") Z " /proc/$(cat pid)/stat'`
)

func (s *shell) pid(file string) int {
	s.t.Helper()
	text, err := os.ReadFile(s.dir + "/" + file)
	must(s.t, err)
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	must(s.t, err)
	return pid
}

func TestWorkerEndsBeforeTheNextJob(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	kill := func(sig syscall.Signal, target func(s *shell, holder int) int) func(*shell, int) {
		return func(s *shell, holder int) { must(s.t, syscall.Kill(target(s, holder), sig)) }
	}
	itself := func(_ *shell, holder int) int { return holder }
	for name, c := range map[string]struct {
		flags string
		harm  func(s *shell, holder int)
		code  int
		want  string
	}{
		"kill -9":              {"--ttl 3s", kill(syscall.SIGKILL, itself), -1, ""},
		"kill -9 of the group": {"--ttl 3s", kill(syscall.SIGKILL, func(_ *shell, holder int) int { return -holder }), -1, ""},
		"kill -9 of the supervisor": {
			"", kill(syscall.SIGKILL, func(s *shell, _ int) int { return s.pid("parent") }), 137, "supervisor was killed",
		},
		"TERM":     {"--kill-after 300ms", kill(syscall.SIGTERM, itself), 143, ""},
		"STOP":     {"--ttl 3s", kill(syscall.SIGSTOP, itself), 76, "job was ended.*lost"},
		"release":  {"--ttl 1h --kill-after 1s", func(s *shell, _ int) { s.want(releaseJob+" --yes", 0, "Released") }, 76, "released by force"},
		"cut off":  {"--ttl 3s --kill-after 1h --redis $PROXY", func(s *shell, _ int) { s.redis.Proxy.Cut() }, 76, "job was ended.*lost"},
		"max-hold": {"--max-hold 3s --kill-after 300ms", func(*shell, int) {}, 124, "job was ended, with status 143: --max-hold of 3s"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShell(t)
			s.env = append(s.env, "PROXY="+s.redis.Addr())
			s.write("worker", worker)
			// Start three workers. One stays in the job's process group, one gets its own group,
			// and one its own session.
			s.write("job", "echo $PPID >parent; for how in env 'timeout 1h' setsid; do mkdir \"$how\"; (cd \"$how\"; $how sh ../worker; true) & done; wait")
			holder := s.start("fenced run job "+c.flags+" -- sh job", "ready\nready\nready\n")
			next := testenv.Start(t, s.command(`fenced run job --quiet -- sh -c '! grep -sv ") Z " $(sed "s|.*|/proc/&/stat|" */pid)'`))
			c.harm(s, holder.Pid())
			s.wantExit(next, 0, "^$")
			_ = syscall.Kill(holder.Pid(), syscall.SIGCONT)
			s.redis.Proxy.Heal()
			s.wantExit(holder, c.code, c.want)
		})
	}
}

func TestLeftoversAreAnnouncedOrKilled(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.write("worker", worker)
	p := s.start("fenced run job --kill-after 100ms -- sh -c 'sh worker &'", "keeping the lock and waiting for s")
	s.await(p, "ready")
	s.want("fenced status job", 0, "state +held")
	must(t, syscall.Kill(p.Pid(), syscall.SIGTERM))
	s.wantExit(p, 143, "--kill-leftovers")
	s.want(nextJob, 0, "^$")

	s.write("job", `rm pid; setsid sh -c 'echo $$ >daemon; exec sleep 60' >&- 2>&- & sh worker & until [ -s pid -a -s daemon ]; do sleep .05; done`)
	s.want("fenced run job --kill-leftovers --kill-after 100ms -- sh job && "+nextJob+" && kill $(cat daemon)", 0, "^ready\n$")
}

func TestWorkerGetsOneTerm(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t)
	s.write("worker", `n=-6000; trap 'echo term; n=0' TERM; echo ready; while [ $n -lt 5 ]; do (trap '' TERM; sleep .05); n=$((n+1)); done; echo end`)
	for _, line := range []string{
		"fenced run job -- sh -c 'sh worker; true'", "fenced run job -- sh -c 'setsid -w sh worker; true'",
		"fenced run job -- fenced run inner -- sh -c 'sh worker; true'", "timeout --preserve-status 1h fenced run job -- sh -c 'sh worker; true'",
	} {
		p := s.start(line+" 2>/dev/null", "ready")
		must(t, syscall.Kill(p.Pid(), syscall.SIGTERM))
		s.wantExit(p, 143, "^ready\nterm\nend\n$")
	}
}

func TestOrphansAreReapedInAContainer(t *testing.T) {
	testenv.SkipIfShort(t) // some systems give namespaces only to root
	t.Parallel()
	s := newShell(t)
	const container = "unshare --map-root-user --pid --fork "
	if err := s.command(container + "--mount-proc true").Run(); err != nil {
		testenv.Missing(t, "namespaces", "unshare: "+err.Error())
	}
	s.write("job", `(sleep 0 & echo $! >pid); for i in $(seq 200); do [ -e /proc/$(cat pid) ] || exit 4; sleep .05; done`)
	s.want(container+"--mount-proc fenced run job -- sh job", 4, "^$")
	// Without --mount-proc, /proc shows the host's PIDs. fenced must still wait for the job's
	// background process.
	s.want(container+"fenced run job -q -- sh -c '(sleep .3; echo late) &'", 0, "^late\n$")
}

// A system shutdown signals all processes at once. The job may exit with 0 before fenced handles
// its own signal, but that run must not count as a success.
func TestJobThatAShutdownHasEndedIsNoSuccess(t *testing.T) {
	t.Parallel()
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT} {
		for name, targets := range map[string]string{
			"all": "$FENCED $SUPERVISOR $JOB", "fenced is last": "$SUPERVISOR $JOB", "the supervisor is last": "$FENCED $JOB",
		} {
			t.Run(sig.String()+"/"+name, func(t *testing.T) {
				t.Parallel()
				s := newShell(t)
				s.write("job", `trap "exit 0" TERM INT QUIT; echo SUPERVISOR=$PPID JOB=$$ >pids; echo ready; while :; do sleep .05; done`)
				p := s.start("fenced run job --once day --ttl 1h -- sh job", "ready")
				const awaitSupervisor = "until ps -o stat= $SUPERVISOR | grep -q Z; do sleep .01; done"
				// Keep fenced stopped until the job has ended.
				s.want(fmt.Sprintf(". ./pids; FENCED=%d; kill -STOP $FENCED; until ps -o stat= $FENCED | grep -q T; do sleep .01; done; "+
					"kill -%d %s; %s; kill -CONT $FENCED", p.Pid(), sig, targets, awaitSupervisor), 0, "^$")
				s.wantExit(p, 128+int(sig), "no success")
				s.want("fenced run job --once day -- echo again", 0, "^again\n$")
			})
		}
	}
}

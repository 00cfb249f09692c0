package main

import (
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

// typeKeys runs an interactive bash on a pseudo-terminal. For each step, it types step[0] and waits
// for the output step[1].
func (s *shell) typeKeys(steps [][2]string) {
	s.t.Helper()
	cmd := s.command("TERM=dumb HISTFILE= exec env --default-signal script -qec 'bash --norc' /dev/null")
	stdin, keyboard := testenv.Pipe(s.t)
	cmd.Stdin = stdin
	p := testenv.Start(s.t, cmd)
	defer func() {
		if s.t.Failed() {
			s.t.Logf("output: %q", p.Output())
		}
	}()
	for _, step := range append([][2]string{{"PS1='<$?>'\n", "<0>"}}, steps...) {
		seen := len(p.Output())
		_, err := keyboard.WriteString(step[0])
		must(s.t, err)
		testenv.Eventually(s.t, within, "the terminal shows "+step[1], func() bool { return strings.Contains(p.Output()[seen:], step[1]) })
	}
}

const ctrlC, ctrlZ = "\x03", "\x1a"

func TestKeysOfATerminal(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	newShell(t).typeKeys([][2]string{
		{"fenced run job -- sed 's/^/got /'\none\n", "got one"},
		{ctrlZ, "<148>"},
		{"fg\ntwo\n", "got two"},
		{ctrlC, "<130>"},
		{"fenced run job -n -- sed 's/^/got /;q7' /dev/tty </dev/null\nthree\n", "<7>"},
		// The final read works only if fenced has given the terminal back to the shell.
		{"sh -c 'fenced run job -n -- true && read code && exit $code'\n9\n", "<9>"},
		{`fenced run job --once day -- sh -c 'trap "" TERM; ` + awaitParent + "; kill 0'\n", "<0>"},
		{"fenced run job -- sh -c 'sleep 600 &'\n", "waiting for sleep"},
		{ctrlC, "<130>"},
		{"fenced run job -n --keep-for 1h -- true; for i in 1 2; do fenced run job -- true; done\n", "waiting for \""},
		{ctrlC, "<130>"},
	})
}

// awaitParent is shell code for a job. It waits until the job's parent has joined the job's process
// group, so that Ctrl-C reaches both.
const awaitParent = "until [ $(ps -o pgid= $PPID) = $(ps -o pgid= $$) ]; do sleep .01; done"

func TestCtrlCStopsTheCallerAsWithFlock(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	eachLock(t, func(s *shell) {
		s.write("dies", "echo ready; exec sleep 600")
		s.write("handles", "trap 'exit 1' INT; "+awaitParent+"; echo ready; for i in $(seq 6000); do sleep .1; done")
		var steps [][2]string
		for _, line := range []string{
			"for i in 1 2; do $LOCK sh dies; done", "for i in 1 2; do $LOCK sh handles; done",
			"bash -c '$LOCK sh dies; exit 5'", "sh -c '$LOCK sh handles; exit 5'", "bash -c '$LOCK sh handles </dev/null; exit 5'",
			"bash -c 'fenced run outer -- $LOCK sh dies; exit 5'",
		} {
			steps = append(steps, [2]string{line + "\n", "ready"}, [2]string{ctrlC, "<130>"})
		}
		s.typeKeys(steps)
	})
}

func TestCtrlZStopsAJobInAPipelineAsWithFlock(t *testing.T) {
	t.Parallel()
	eachLock(t, func(s *shell) {
		s.write("job", "echo $$ >pid; echo ready; read line <fifo; echo $line")
		s.typeKeys([][2]string{
			{"mkfifo fifo; $LOCK sh job | cat\n", "ready"},
			{ctrlZ, "Stopped"},
			{"until grep -q ') T' /proc/$(cat pid)/stat; do sleep .05; done; (exit 3)\n", "<3>"},
			{"echo finished | tr a-z A-Z >fifo & fg %1\n", "FINISHED"},
		})
	})
}

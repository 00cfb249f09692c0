package testenv

import (
	"os/exec"
	"slices"
	"testing"
)

// Unix systems without /proc fall back to pgrep and ps, which must give the same answers.
func TestPgrepAndPSAgreeWithProc(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("pgrep"); err != nil {
		Missing(t, "procps", err.Error())
	}
	parent := Start(t, exec.CommandContext(t.Context(), "sh", "-c", "sleep 600 & sleep 600 & wait"))
	defer parent.Kill(t) // cancelling the context would leave the children running
	Eventually(t, childWithin, "both children run", func() bool { return len(children(parent.Pid())) == 2 })
	pids := tree(parent.Pid())
	compare := func(when string) {
		t.Helper()
		for _, pid := range pids {
			got := slices.Sorted(slices.Values(childrenByPgrep(pid)))
			want := slices.Sorted(slices.Values(children(pid)))
			if !slices.Equal(got, want) {
				t.Errorf("%s: got the children %v of %d, want %v", when, got, pid, want)
			}
			if aliveByPS(pid) != alive(pid) {
				t.Errorf("%s: ps and /proc disagree on whether %d is alive", when, pid)
			}
		}
	}
	compare("running")

	parent.Pause(t)
	compare("paused")

	killAll(pids[1:2]) // a zombie, since its parent is paused
	Eventually(t, childWithin, "a child ends", func() bool { return !alive(pids[1]) })
	compare("with a zombie")

	parent.Kill(t)
	compare("killed")
}

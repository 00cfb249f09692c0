package main

import (
	"fmt"
	"syscall"
	"testing"
)

// A shutdown signals all processes at once. A stopped fenced stands for one that a busy machine runs last.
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
				s.want(fmt.Sprintf(". ./pids; FENCED=%d; kill -STOP $FENCED; until ps -o stat= $FENCED | grep -q T; do sleep .01; done; "+
					"kill -%d %s; %s; kill -CONT $FENCED", p.Pid(), sig, targets, awaitSupervisor), 0, "^$")
				s.wantExit(p, 128+int(sig), "no success")
				s.want("fenced run job --once day -- echo again", 0, "^again\n$")
			})
		}
	}
}

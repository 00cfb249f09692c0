package main

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestRunsShowsSuccessesAndFailures(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.want("fenced runs", 0, "no job matches.*fenced status NAME those of Locker.Every.*Redis has lost")
	s.want("fenced runs --max-age 1h --json", 1, "^fenced: no job matches[^\n]*\n$")
	s.want("fenced run bill/a --once 9 -- sh -c 'exit 3'; fenced runs", 0, "\nbill/a +no success [^\n]*\nbill/a +failed +9 +\\S+ +2\\S+Z +3\n$")
	s.want("fenced run bill/a --once 1 -- true; fenced runs --max-age 1h", 1, `succeeded +1 .*failed +9 .*has failed with the key "9"`)
	s.want("fenced run bill/a --once 9 -- true; fenced runs --max-age 1h", 0, "^NAME[^\n]*\nbill/a +succeeded +9 [^\n]* 0\n$")
	s.want("fenced runs --max-age 1ns", 1, "has not succeeded within 1ns")

	const summary = "; fenced runs other --json --max-age 1h | jq -c '[.name, .last_success.exit_code, [.failures[].exit_code]]'"
	s.want("fenced run other -- true; fenced run other -- false"+summary, 0, `^\["other",0,\[1\]\]\n$`)
	s.want("fenced run other -- ./missing 2>/dev/null"+summary, 0, `^\["other",0,\[127\]\]\n$`)
	s.want("fenced run other -- true"+summary, 0, `^\["other",0,\[\]\]\n$`)
	s.want("fenced runs bill/ --json | jq --arg host $HOSTNAME '.last_success.host == $host'", 0, "^true\n$")
	s.want("fenced run x --prefix '[p]*' -- true; fenced runs --prefix '[p]*' --json | jq -r .name", 0, "^x\n$")
}

func TestRunsTellsAJobAtWorkFromAKilledOne(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.want("fenced run job --once 1 -- true", 0, "")
	p := s.start("fenced run job --once 2 -- "+untilGo, "ready")
	s.want("fenced runs --max-age 1h", 0, "succeeded[^\n]*\n$")
	must(t, syscall.Kill(p.Pid(), syscall.SIGKILL))
	s.want(releaseJob+" --now --yes >/dev/null; fenced runs --max-age 1h", 1, "failed +2 [^\n]* unknown\n")
}

func TestOldFailureIsListedButRaisesNoAlert(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.redis.Do(t, "SET", "fenced:run/job/tried/old", fmt.Sprintf(`1:{"fence":1,"host":"h","once":"old","started_at":%q}`, time.Now().Add(-2*time.Hour).Format(time.RFC3339)))
	s.want("fenced run job --once new -- true; fenced runs --max-age 1h", 0, "succeeded +new .*failed +old ")
}

func TestOtherJobDoesNotVouchForAMissingOne(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.want("fenced run billing-report -- true; fenced runs billing --max-age 1h", 1, `no job is named "billing"`)
	s.want("fenced runs billing", 0, "^NAME[^\n]*\nbilling-report [^\n]*\n$")
	s.want("fenced runs billing- --max-age 1h && fenced runs --max-age 1h", 0, "")
	s.want("fenced run billing -- true; fenced runs billing --max-age 1h", 0, "")
}

func TestSuccessFromTheFutureRaisesAnAlert(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	for ahead, code := range map[time.Duration]int{5 * time.Second: 0, 20 * time.Hour: 1, 9000 * time.Hour: 1} {
		record := fmt.Sprintf(`1:{"fence":1,"host":"h","once":"k","done":true,"started_at":%q}`, time.Now().Add(ahead).Format(time.RFC3339))
		s.redis.Do(t, "SET", "fenced:run/job/once/k", record)
		s.want("fenced runs job --max-age 26h", code, []string{"succeeded", "in the future"}[code])
	}
	s.want("fenced run job --once next -- true; fenced runs job --max-age 26h", 0, "succeeded +next")
}

func TestRetryAtWorkIsNoFailure(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.want("fenced run job --once 1 -- true; fenced run job --once 2 -- false", 1, "")
	p := s.start("fenced run job --once 2 -n --keep-for 1h --keep-failed -- sh -c \""+untilGo+"; exit 3\"", "ready")
	s.want("fenced runs --max-age 1h", 0, "succeeded[^\n]*\n$")
	s.write("go", "")
	s.wantExit(p, 3, "")
	s.want("fenced runs --max-age 1h", 1, "failed +2 [^\n]* 3\n.*run it again")
}

func TestRetryThatFailsBeforeTheLockIsTheNewestAttempt(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.want("fenced run job --once 1 -- false; fenced run job --once 2 -- true; fenced run job --once 1 -- ./missing", 127, "")
	s.want("fenced runs --max-age 1h", 1, "failed +1 [^\n]* 127\n")
}

func TestRunThatEndsOrStartsDuringRunsIsNotKilled(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t)
	s.want("fenced run job --once first -- true; fenced run keyless -- true", 0, "")
	s.start(`bash -c 'echo ready; for i in $(seq 2000); do fenced run job --once $i -- true; fenced run keyless -- true; done'`, "ready")
	// Slow Redis down, so that jobs start and end while "fenced runs" is reading. Those jobs must
	// not be listed as failed.
	s.redis.Proxy.Delay(20 * time.Millisecond)
	s.want("for i in $(seq 15); do fenced runs --max-age 1h --redis "+s.redis.Addr()+" | sed -n /failed/p; done", 0, "^$")
}

func TestOddRecordDoesNotHideTheRest(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	const refused = `0:{"host":"h","exit_code":125}`
	s.redis.Do(t, "MSET", "fenced:run//failed", refused, "fenced:run/"+strings.Repeat("n", 2000)+"/failed", refused)
	s.want("fenced run job -- true; fenced runs --max-age 1h", 0, "^NAME[^\n]*\njob +succeeded[^\n]*\n$")
	s.redis.Do(t, "MSET", "fenced:run/later/ended", "1:later", "fenced:run/later/failed", refused, "fenced:run/%/ended", refused)
	s.want("fenced runs", 1, "^NAME[^\n]*\njob +succeeded[^\n]*\nfenced: [^\n]*run/%/ended[^\n]*run/later/ended[^\n]*\n$")
	s.want("fenced runs later --json", 1, "^fenced: [^\n]*run/later/ended[^\n]*\n$")
}

func TestRunsNamesWhatItLookedFor(t *testing.T) {
	t.Parallel()
	newShell(t).want("FENCED_PREFIX=app: fenced runs bill", 0, `no job matches "bill" under the --prefix "app:"`)
}

func TestRetiredJobStopsAlertingAsTheManualSays(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.write("redis-cli", `PATH=${PATH#*:} exec redis-cli -u "redis://$FENCED_REDIS" "$@"`)
	s.want("fenced run orders/remind --once 1 -- true; fenced run orders/remind --once 2 -- false; fenced run orders/reminder -- true", 0, "^$")
	s.want("fenced runs orders/ --max-age 1h", 1, "run it again")
	s.want(manualBlock(t, "redis-cli"), 0, "")
	s.want("fenced runs orders/ --max-age 1h", 0, "^NAME[^\n]*\norders/reminder +succeeded[^\n]*\n$")
}

func TestAnyNameOrKeyWorksOrLeavesNoTrace(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	s := newShell(t)
	s.want(`fenced run "$UNSET" -- true`, 125, "NAME is empty")
	s.want(`fenced run "$UNSET" --once day -- ./missing`, 125, "NAME is empty")
	s.want("fenced run $(printf %02000d 0) -- true", 125, "2000 bytes")
	s.want("fenced run job --once ' ' -- true", 125, "--once is empty")
	if got := fmt.Sprint(s.redis.Do(t, "KEYS", "*")); got != "[]" {
		t.Errorf("refused calls have left the keys %.200s", got)
	}
	for _, odd := range []string{`$'a\xff'`, `$'a\xfe'`, `$'a\xef\xbf\xbd'`, `$'b\n\e'`, `'{*}/%2F"\'`, "..", `'"ended_at":'`} {
		run, runs := "fenced run "+odd+" -q --once "+odd+" -- ", "; fenced runs --max-age 1h"
		s.want(run+"./missing; "+run+"false"+runs, 1, "failed [^\n]* 1\n.*run it again\n$")
		s.want("{ "+run+"echo 1; "+run+"echo 2; fenced run "+odd+" --once next -- true; } 2>&1 | sed '/not UTF-8/d'"+runs, 0, "^1\nNAME[^\n]*\n([^\n]* succeeded [^\n]*\n)+$")
	}
	s.want(`fenced run job --once $'\xff' -- false; fenced run job --once $'\xfe' -- true; fenced runs job --max-age 1h`, 1, `failed with the key "\\xff"`)
}

#!/usr/bin/env bash
# Runs everything: installs and starts what is missing, as far as it may, then
# the container tests, then the suite on local servers, and says at the end
# what was not run.
set -euo pipefail
cd "$(dirname "$0")/../.."
here=internal/testenv
# shellcheck source=test/containers/engine.sh
. "$here/engine.sh"

# Linux can share the CPU evenly between sessions. Each backend of Postgres is one, so
# that the tests, with all other servers, would get no more than a single backend.
share_by_session() { { [ -z "$1" ] || echo "$1" >"$autogroup"; } 2>/dev/null || true; }
autogroup=/proc/sys/kernel/sched_autogroup_enabled
by_session=$(cat "$autogroup" 2>/dev/null || true)
share_by_session "${by_session:+0}"

log=$(mktemp)
trap 'engine_sweep; engine_stop; share_by_session "$by_session"; rm -f "$log"' EXIT
step() { printf '== %s (%s s)\n' "$*" "$SECONDS"; }

step 'what the tests use'
"$here/install.sh"
race=-race
if ! command -v cc >/dev/null; then
	race=
	echo 'test: no C compiler: the race detector is off' | tee -a "$log"
fi

step 'containers'
if engine_start; then
	engine_sweep
	if [ "$(id -u)" = 0 ] && "$here/images/build.sh"; then
		export FENCED_TEST_NO_PULL=1 # what is needed is here
	fi
	if [ "$(id -u)" = 0 ]; then
		"$here/images/build.sh" postgres17 || true # or the step below says so
	fi
fi

status=0
run() {
	local mode=$1
	shift
	# nice, since all containers together get as much of the CPU as one process
	FENCED_TEST_MODE=$mode nice go test $race -shuffle=on -count=1 -timeout 20m -v "$@" 2>&1 | tee -a "$log" || status=1
}
step 'examples'
go build -o /dev/null ./examples/... || status=1
step 'tests on containers'
run docker -run Container . "./$here/docker"
step 'tests on local servers'
mapfile -t packages < <(go list ./... | grep -v "/$here/docker\$")
run local -skip Container "${packages[@]}"

race='' # from here on the same code runs again, on other servers
step 'guard on Postgres 17'
if seventeen=$(engine_postgres fenced-test/postgres17:local); then
	# in mode auto, tests that kill or configure their server take a local one
	# pg_dump of this machine is older; in its container, the server does not reach
	# itself by the port that it is published on
	FENCED_TEST_POSTGRES_URL=$seventeen run auto -skip '^(TestDumpAndRestoreKeepTheProtection|TestSubscriberReceivesWhatAHolderWrote)$' \
		./fencedstore/postgres ./migrations/...
else
	echo 'test: no Postgres 17: no image fenced-test/postgres17:local, or no engine' | tee -a "$log"
	case ,${FENCED_TEST_REQUIRE:-}, in *,all,* | *,postgres17,*) status=1 ;; esac
fi

step 'lock on Valkey 8 and Redis 8, guard behind PgBouncer 1.24'
newer=${XDG_CACHE_HOME:-$HOME/.cache}/fenced-testenv/debian13
[ "$(id -u)" != 0 ] || newer=/var/cache/fenced-testenv/debian13 # which the users of servers can read
if [ -x "$newer/bin/pgbouncer" ] || # made last
	"$here/debian13.sh" -p valkey-server -p redis-server -p pgbouncer "$newer" valkey-{server,tools} redis-{server,tools} pgbouncer; then
	FENCED_TEST_REDIS_SERVER=$newer/bin/valkey-server run local ./fencedlock
	FENCED_TEST_REDIS_SERVER=$newer/bin/redis-server run local -run 'Disk|Script|Cluster|Sentinel|Failover|Replica|Wake|Check' ./fencedlock
	FENCED_TEST_PGBOUNCER=$newer/bin/pgbouncer run local -run Pooler ./fencedstore/postgres ./migrations/...
else
	echo 'test: no servers of Debian 13' | tee -a "$log"
	case ,${FENCED_TEST_REQUIRE:-}, in *,all,* | *,debian13,*) status=1 ;; esac
fi

step 'summary'
count() { grep -acE "^ *--- $1" "$log" || true; }
echo "$(count PASS) tests and subtests passed, $(count FAIL) failed, $(count SKIP) skipped"
grep -aE '^ *--- (FAIL|SKIP)' "$log" | sed -E 's| \([0-9.]+s\)||' | sort || true
grep -ahoE 'testenv: no .*|^test: .*' "$log" | sort | uniq -c || true
exit "$status"

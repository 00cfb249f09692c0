#!/usr/bin/env bash
# Runs a test binary, and prints its time for report.awk. The time that go test reports also
# includes the wait for a turn.
#
# usage: timed.sh COMMAND...
SECONDS=0
"$@"
status=$?
echo "test: own time $SECONDS s"
exit "$status"

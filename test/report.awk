# Reads the events of go test -json. Prints the slowest packages, the skipped tests by the tier that
# runs them, the missing servers and tools, the failed tests, the first data race, and the totals.
#
# required   FENCED_TEST_REQUIRE. With "all", as in CI, tests that skip for other reasons are named.
# remedies   a file that gets a line for each missing server or tool: how to get it

function field(name) {
	if (!match($0, "\"" name "\":\"([^\"\\\\]|\\\\.)*")) return ""
	return substr($0, RSTART + length(name) + 4, RLENGTH - length(name) - 4)
}

# missingMessage returns the message of testenv.Missing in a line of output.
function missingMessage(line) {
	sub(/.*testenv: no /, "no ", line)
	sub(/\\n$/, "", line)
	gsub(/\\"/, "\"", line)
	return line
}

# saveRemedy saves the last part of such a message, without the alternatives.
function saveRemedy(message) {
	sub(/.*; /, "", message)
	sub(/, .*/, "", message)
	print message >>remedies
}

# saveRace keeps the two accesses of the first race report. go test may attribute a report to a test
# that passes, whose output is not shown.
function saveRace(line) {
	if (race == "" && line ~ /^WARNING: DATA RACE/) racing = package
	if (racing != package) return
	if (line ~ /^(Goroutine |=========)/) {
		racing = ""
		return
	}
	sub(/\\n$/, "", line)
	race = race line "\n"
}

# numberAfter returns the number that follows a label in a text, or 0.
function numberAfter(label, text) {
	if (!match(text, label "[0-9.]+")) return 0
	return substr(text, RSTART + length(label), RLENGTH - length(label)) + 0
}

# printSlowest prints the package that took the longest in all its runs, and removes it from seconds.
function printSlowest(    name, slowest, suffix) {
	for (name in seconds) if (slowest == "" || seconds[name] > seconds[slowest]) slowest = name
	if (slowest == "") return
	if (runs[slowest] > 1) suffix = ", in " runs[slowest] " runs"
	printf "test: %.0f s for %s%s\n", seconds[slowest], slowest, suffix
	delete seconds[slowest]
}

{
	action = field("Action")
	package = field("Package")
	test = field("Test")
	id = FILENAME package " " test
}

# go test splits a long line into several events.
action == "output" {
	line = unfinished[id] field("Output")
	delete unfinished[id]
	if (line !~ /\\n$/) {
		unfinished[id] = line
		next
	}
	saveRace(line)
	if (line ~ /test: own time /) ownTime[FILENAME package] = numberAfter("test: own time ", line)
	if (line ~ /make test-full|FENCED_TEST_(INCIDENTS|SABOTAGE)/) why[id] = "full"
	if (line ~ /without -short/) why[id] = "slow"
	if (line ~ /testenv: no /) {
		why[id] = "missing"
		lacks[id] = missingMessage(line)
	}
}

action !~ /^(pass|fail|skip)$/ { next }

# A package that waits for its turn has a line of timed.sh. One without tests counts as skipped.
test == "" && action != "skip" {
	run = FILENAME package
	seconds[package] += (run in ownTime) ? ownTime[run] : numberAfter("\"Elapsed\":", $0)
	runs[package]++
}

# The end of a package. An example cannot skip itself, so TestMain leaves it out and prints why.
test == "" {
	if (action == "fail" && !failedIn[FILENAME package]) failed[++failures] = package
	if (why[id] == "missing") examples[package] = lacks[id]
	next
}

{ total[action]++ }
action == "fail" {
	failed[++failures] = package " " test
	failedIn[FILENAME package] = 1
}
action != "pass" && why[id] == "missing" { missing[lacks[id]]++ }
action == "skip" { skipped[why[id]]++ }
action == "skip" && why[id] == "" {
	sub(/\/.*/, "", test)
	others[test]++
}

END {
	for (i = 1; i <= 5; i++) printSlowest()
	if (required == "all") for (test in others) print "test: " others[test] " skipped in " test
	if (skipped[""]) print "test: " skipped[""] " skipped by a condition of their own; go test -v says which"
	if (skipped["slow"]) print "test: " skipped["slow"] " skipped as slow; make test SUITES=packages and .ci/run run them"
	if (skipped["full"]) print "test: " skipped["full"] " skipped that only make test-full runs"
	for (message in missing) {
		print "test: " missing[message] " NOT RUN, " message
		saveRemedy(message)
	}
	for (package in examples) {
		print "test: examples of " package " NOT RUN, " examples[package]
		saveRemedy(examples[package])
	}
	for (i = 1; i <= failures; i++) print "test: FAILED " failed[i]
	printf "%s", race
	printf "test: %d passed, %d failed, %d skipped\n", total["pass"], total["fail"], total["skip"]
}

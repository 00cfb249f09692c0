#!/usr/bin/env bash
# Unpacks packages of Debian 13, or of the suite named with -s, into a folder, with the libraries that
# they need. apt-get fetches the packages from this machine's mirror, or from the mirror in
# FENCED_TEST_DEBIAN. Nothing is installed, so the script needs no root. Each program named with -p also
# gets a wrapper in FOLDER/bin. The wrapper uses the unpacked libraries, so that the program runs on an
# older system.
#
# usage: debian13.sh [-s SUITE] [-p PROGRAM]... FOLDER PACKAGE...
set -euo pipefail
# shellcheck source=internal/testenv/apt.sh
. "$(dirname "$0")/apt.sh"

suite=trixie
programs=()
while getopts s:p: option; do
	case $option in
	s) suite=$OPTARG ;;
	p) programs+=("$OPTARG") ;;
	*) exit 2 ;;
	esac
done
shift $((OPTIND - 1))
root=${1:?usage: debian13.sh [-s SUITE] [-p PROGRAM]... FOLDER PACKAGE...}
shift

fail() {
	echo "debian13: $*" >&2
	exit 1
}

command -v apt-get >/dev/null || fail 'apt-get is needed'
apt=$(mktemp -d)
trap 'rm -rf "$apt"' EXIT
mkdir "$apt/empty"
: >"$apt/status"
mirror=${FENCED_TEST_DEBIAN:-$(apt-get indextargets --format '$(ORIGIN) $(REPO_URI)' 'Created-By: Packages' | sed -n 's|^Debian \(.*/debian/*\)$|\1|p' | head -n 1)}
[ -n "$mirror" ] || fail 'apt-get knows no mirror of Debian: set FENCED_TEST_DEBIAN'
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $suite main" >"$apt/sources.list"
apt_init "$apt" -o "Dir::State::status=$apt/status" -o "Dir::Etc::SourceList=$apt/sources.list" -o "Dir::Etc::SourceParts=$apt/empty"
apt_get update && apt_unpack "$root" "$@" || fail "packages of Debian $suite cannot be fetched"

root=$(cd "$root" && pwd)
for program in ${programs[@]+"${programs[@]}"}; do
	file=$(find "$root/usr" -path "*bin/$program" | head -n 1)
	loader=$(find "$root/usr" -name 'ld-linux*' | head -n 1)
	[ -n "$file" ] && [ -n "$loader" ] || fail "there is no $program"
	mkdir -p "$root/bin"
	# The wrapper also replaces the program at its original path, because initdb looks for postgres there.
	mv "$file" "$file.elf"
	printf '#!/bin/sh\nexec "%s" --library-path "%s" --argv0 "%s" "%s" "$@"\n' \
		"$loader" "$(echo "$root"/usr/lib/*-linux-gnu)" "$file" "$file.elf" >"$file"
	chmod +x "$file"
	cp "$file" "$root/bin/$program"
	"$root/bin/$program" --version >/dev/null || {
		rm "$root/bin/$program" # callers would take the wrapper as a sign that the folder is complete
		fail "$program does not run"
	}
done

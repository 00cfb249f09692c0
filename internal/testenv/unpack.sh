#!/usr/bin/env bash
# Unpacks packages of this machine's apt sources into the user's cache, for a user who may not install
# them. For each package that works, the script prints a folder to put on the PATH. For each package
# that does not work, it prints the reason on the standard error. It downloads only what the cache
# lacks.
#
# usage: unpack.sh PACKAGE...      the function describe below lists the supported packages
set -euo pipefail
# shellcheck source=internal/testenv/apt.sh
. "$(dirname "$0")/apt.sh"

cache=${XDG_CACHE_HOME:-$HOME/.cache}/fenced-testenv/packages

# describe PACKAGE sets two variables: $check is a command that shows whether the package works, and
# $oldest is the oldest version that the tests support. describe fails for a package that works only if
# it is installed.
describe() {
	oldest=0
	case $1 in
	redis-server) check=(redis-server --version) oldest=7 ;;
	postgresql) check=(initdb --show --pgdata none) oldest=15 ;; # runs postgres too, and writes nothing
	mariadb-server-core) check=(mariadbd --no-defaults --version) ;;
	mariadb-client) check=(mariadb-dump --no-defaults --version) ;;
	pgbouncer) check=(pgbouncer --version) ;;
	jq) check=(jq --version) ;;
	openssl) check=(openssl version) ;;
	procps) check=(pgrep --version) ;;
	*) false ;;
	esac
}

# parts_of PACKAGE prints the packages that contain the programs of PACKAGE. All parts must be unpacked,
# even installed ones, because the programs look for each other in their own folder.
parts_of() {
	case $1 in
	redis-server) echo redis-server redis-tools ;;
	postgresql) apt_field postgresql Depends | sed -E 's/.*postgresql-([0-9]+).*/postgresql-\1 postgresql-client-\1/' ;;
	mariadb-client) echo mariadb-client mariadb-client-core ;;
	*) echo "$1" ;;
	esac
}

# works FOLDER runs $check, as set by the last call of describe, with the programs in FOLDER. If the
# check fails, works shows its output.
works() {
	local output
	output=$("$1/wrappers/${check[0]}" "${check[@]:1}" 2>&1 </dev/null) && return
	echo "$output" >&2
	return 1
}

# wrap FOLDER gives each program a script in FOLDER/wrappers that sets its library path. Some tests
# clear the environment, so LD_LIBRARY_PATH cannot be exported once. The scripts find the folder
# from their own path, so it can be renamed.
wrap() (
	shopt -s nullglob
	cd "$1" && mkdir wrappers || exit
	libraries=
	for folder in {usr/,}lib/*-linux-*; do
		libraries+=${libraries:+:}\$root/$folder
	done
	for program in {usr/,}{s,}bin/* usr/lib/postgresql/*/bin/*; do
		cat >"wrappers/${program##*/}" <<-EOF || exit
			#!/bin/sh
			root=\${0%/wrappers/*}
			LD_LIBRARY_PATH="$libraries" exec "\$root/$program" "\$@"
		EOF
	done
	chmod -R +x wrappers
)

# unpack PACKAGE makes the package's folder in the cache. The folder appears whole or not at all.
unpack() {
	local package=$1 staged=$work/$1 version
	if ! version=$(apt_field "$package" Version 2>/dev/null) || [ -z "$version" ]; then
		echo "install: the lists that apt could fetch have no $package" >&2
		return 1
	fi
	if dpkg --compare-versions "${version#*:}" lt "$oldest"; then
		echo "install: apt has $package $version, but the tests need $oldest or newer" >&2
		return 1
	fi
	# shellcheck disable=SC2046 # several packages
	apt_unpack "$staged" $(parts_of "$package") && wrap "$staged" && works "$staged" || return
	if [ -e "$cache/$package" ] && ! works "$cache/$package" 2>/dev/null; then # a system upgrade can break the cached copy
		mv "$cache/$package" "$staged.broken" || return
	fi
	mv -T "$staged" "$cache/$package" 2>/dev/null || works "$cache/$package" # another run may have put its copy there first
}

case ${FENCED_TEST_MODE:-} in url | docker) exit 0 ;; esac # these modes rule out local servers

absent=()
for package; do
	if [ "$package" = postgresql ] && [ -n "${FENCED_TEST_POSTGRES_BIN:-}${FENCED_TEST_POSTGRES_URL:-}" ]; then
		continue # tests take pg_dump from the PATH, and an unpacked pg_dump may not match the server that these variables choose
	elif ! describe "$package"; then
		echo "install: missing here: $package (installed only by root)" >&2
	elif works "$cache/$package" 2>/dev/null; then
		echo "$cache/$package/wrappers"
	else
		absent+=("$package")
	fi
done
[ ${#absent[@]} -gt 0 ] || exit 0

echo "install: unpacking ${absent[*]} into $cache" >&2
mkdir -p "$cache"
work=$(mktemp -d "$cache/partial-XXXXXX")
trap 'rm -rf "$work"' EXIT
apt_init "$work/apt"
apt_get update || true # one broken apt source must not block the packages of the other sources
for package in "${absent[@]}"; do
	describe "$package"
	if unpack "$package"; then
		echo "$cache/$package/wrappers"
	else
		echo "install: $package could not be unpacked" >&2
	fi
done

#!/usr/bin/env bash
# Unpacks packages of Debian 13, or of the suite named with -s, into a folder, with the
# libraries that they need.
# apt-get fetches them from the mirror of this machine, or from FENCED_TEST_DEBIAN;
# nothing is installed. The programs named with -p also get a wrapper in FOLDER/bin, with
# which they run on an older system. It needs no root.
#
# usage: debian13.sh [-s SUITE] [-p PROGRAM]... FOLDER PACKAGE...
set -euo pipefail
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
mkdir -p "$apt"/{lists,archives}/partial "$apt"/empty "$root"
: >"$apt/status"
mirror=${FENCED_TEST_DEBIAN:-$(apt-get indextargets --format '$(ORIGIN) $(REPO_URI)' 'Created-By: Packages' | sed -n 's|^Debian \(.*/debian/*\)$|\1|p' | head -n 1)}
[ -n "$mirror" ] || fail 'apt-get knows no mirror of Debian: set FENCED_TEST_DEBIAN'
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $suite main" >"$apt/sources.list"
cat >"$apt/conf" <<-EOF2
	Dir::State::lists "$apt/lists";
	Dir::State::status "$apt/status";
	Dir::Cache "$apt";
	Dir::Etc::SourceList "$apt/sources.list";
	Dir::Etc::SourceParts "$apt/empty";
	Acquire::Languages "none";
	APT::Sandbox::User "root";
EOF2
export APT_CONFIG=$apt/conf
apt-get -qq update >&2 && apt-get -qq -y --no-install-recommends --download-only install "$@" >&2 ||
	fail "packages of Debian $suite cannot be fetched"

# Of what they depend on libraries only, without those of perl and of LLVM (110 MB).
for deb in "$apt"/archives/*.deb; do
	name=${deb##*/}
	name=${name%%_*}
	case " $* " in
	*" $name "*) ;;
	*)
		case $name in
		lib*-perl | libperl5* | libllvm* | libz3-*) continue ;;
		lib* | zlib1g) ;;
		*) continue ;;
		esac
		;;
	esac
	dpkg-deb -x "$deb" "$root"
done
rm -rf "$root"/usr/share/{doc,man,locale,info}

root=$(cd "$root" && pwd)
for program in ${programs[@]+"${programs[@]}"}; do
	file=$(find "$root/usr" -path "*bin/$program" | head -n 1)
	loader=$(find "$root/usr" -name 'ld-linux*' | head -n 1)
	[ -n "$file" ] && [ -n "$loader" ] || fail "there is no $program"
	mkdir -p "$root/bin"
	# The wrapper also takes the program's own place, where initdb looks for postgres.
	mv "$file" "$file.elf"
	printf '#!/bin/sh\nexec "%s" --library-path "%s" --argv0 "%s" "%s" "$@"\n' \
		"$loader" "$(echo "$root"/usr/lib/*-linux-gnu)" "$file" "$file.elf" >"$file"
	chmod +x "$file"
	cp "$file" "$root/bin/$program"
	"$root/bin/$program" --version >/dev/null || {
		rm "$root/bin/$program" # callers take it for a finished folder
		fail "$program does not run"
	}
done

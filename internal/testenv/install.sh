#!/usr/bin/env bash
# Installs the servers and tools that the tests use and this machine lacks, as far as the user's
# permissions allow. It builds the S3 server with go install, and gets the rest with apt-get. For a user
# who is not root, the script unpacks the packages into the user's cache, and prints their folders for
# the PATH. The script says what is still missing, and never fails: the tests skip what they cannot run,
# or fail if FENCED_TEST_REQUIRE says so.
#
# usage: install.sh [docker | services | cron]      with an argument, the script unpacks nothing
#   docker    also installs a Docker engine, and the packages that the test images need
#   services  also installs nginx, curl, etcd, ZooKeeper, Prometheus and its Pushgateway, for the nested modules
#   cron      also installs cron and faketime
set -euo pipefail
exec 3>&1 >&2 # only the folders go to the standard output
cd "$(dirname "$0")"

has() { [ -x "$(command -v "$1")" ]; } # command -v alone also finds a file that is not executable

# s3 builds the S3 server into the user's cache folder, where local_s3.go looks for it. The build takes
# a minute or two on one core, and later runs reuse the result.
s3() {
	local version cache bin
	version=$(sed -n 's/^const GatewayVersion = "\(.*\)"$/\1/p' local_s3.go)
	case $(uname -s) in
	Darwin) cache=$HOME/Library/Caches ;;
	*) cache=${XDG_CACHE_HOME:-$HOME/.cache} ;;
	esac
	bin=$cache/fenced-testenv/versitygw-$version
	! has versitygw && ! [ -x "$bin/versitygw" ] || return 0
	echo "install: versitygw $version"
	# The standard library is built with the flags of make test, so that make test finds it in the build
	# cache. The packages from github.com are not optimized, which halves the build time. Little of their
	# code ever runs.
	local flags=(-trimpath -ldflags=-s -gcflags=all=-dwarf=false -gcflags='github.com/...=-dwarf=false -N -l')
	(cd / && GOBIN=$bin GOFLAGS='' go install "${flags[@]}" "github.com/versity/versitygw/cmd/versitygw@$version") 2>&1 |
		sed '/^go: downloading /d' || echo "install: versitygw $version could not be built"
}

# The S3 server is built while apt-get runs, and the script ends when both are done.
log=$(mktemp)
trap 'wait; rm -f "$log"' EXIT
if [ -z "${FENCED_TEST_S3_SERVER:-}${FENCED_TEST_S3_URL:-}" ]; then
	s3 &
fi

packages=()
has redis-server || packages+=(redis-server)
compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || has initdb ||
	[ -d "${HOMEBREW_PREFIX:-}/opt/postgresql@18" ] || packages+=(postgresql)
# mariadb-server-core starts no system service. Installing it would replace an installed MySQL, so look
# for MySQL too.
has mariadbd || has mysqld || [ -x /usr/sbin/mariadbd ] || [ -x /usr/sbin/mysqld ] ||
	[ -n "${FENCED_TEST_MYSQL_BIN:-}" ] || packages+=(mariadb-server-core)
has mariadb-dump || has mysqldump || packages+=(mariadb-client)
has pgbouncer || [ -x /usr/sbin/pgbouncer ] || [ -n "${FENCED_TEST_PGBOUNCER:-}" ] || packages+=(pgbouncer)
has cc || packages+=(gcc libc6-dev) # the race detector needs a C compiler, and so do tests that step a clock
has jq || packages+=(jq)
has openssl || packages+=(openssl)
has pgrep || packages+=(procps)
has make || packages+=(make)
if [ "${1:-}" = docker ] && [ "$(id -u)" = 0 ]; then # only root can build images or start an engine
	has docker || packages+=(docker.io)
	has docker || has iptables || packages+=(iptables)
	has busybox || packages+=(busybox-static)
fi
if [ "${1:-}" = services ]; then
	has nginx || [ -x /usr/sbin/nginx ] || packages+=(nginx)
	has promtool && has prometheus || packages+=(prometheus)
	has prometheus-pushgateway || packages+=(prometheus-pushgateway)
	has curl || packages+=(curl)
	has etcd || packages+=(etcd-server)
	[ -f /usr/share/java/zookeeper.jar ] || packages+=(zookeeper)
fi
if [ "${1:-}" = cron ]; then
	has crontab || packages+=(cron)
	has faketime || packages+=(faketime)
fi
[ ${#packages[@]} -gt 0 ] || exit 0

if [ "$(uname -s)" = Darwin ]; then
	formulae=$(printf '%s\n' "${packages[@]}" | sed 's/^redis-.*/redis/; s/^mariadb-.*/mariadb/; s/^etcd-.*/etcd/; s/^postgresql$/&@18/; /^libc6-dev$/d' | uniq)
	echo "install: missing here: brew install ${formulae//$'\n'/ }"
	exit 0
fi
if [ "$(id -u)" != 0 ] && has apt-get && has dpkg-deb && [ $# = 0 ]; then
	./unpack.sh "${packages[@]}" >&3 || echo 'install: the packages could not be unpacked'
	exit 0
fi
if [ "$(id -u)" != 0 ] || ! has apt-get; then
	echo "install: missing here: ${packages[*]} (installed only by root, with apt-get)"
	exit 0
fi
echo "install: ${packages[*]}"
export DEBIAN_FRONTEND=noninteractive
apt-get update >"$log" 2>&1 || true # if the update fails, the old package lists may still work
case " ${packages[*]} " in
*' docker.io '*) ! apt-cache show docker-cli >/dev/null 2>&1 || packages+=(docker-cli) ;; # the client is a separate package since Debian 13
esac
apt_install() { apt-get install -y --no-install-recommends "$@" >>"$log" 2>&1 </dev/null; }
if apt_install "${packages[@]}"; then
	exit 0
fi
for package in "${packages[@]}"; do # install one at a time, so that a broken package does not block the others
	apt_install "$package" || {
		echo "install: $package could not be installed:"
		tail -3 "$log"
	}
done

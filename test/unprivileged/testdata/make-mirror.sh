#!/usr/bin/env bash
# Fills a folder with an apt repository of stub packages, and writes an apt configuration to etc/config
# that uses only this repository. The packages depend on each other as the real ones do. Each stub
# program prints the contents of its stub library, and its arguments. The dpkg status file lists the
# clients of Redis and Postgres as installed.
#
# usage: [REDIS_VERSION=5:7.0.15-1] [INSTALLED_CLIENT=15.1] make-mirror.sh FOLDER URL
set -euo pipefail
umask 022
cd "$1"
chmod 755 .
mkdir -p etc/{apt.conf.d,preferences.d,sources.list.d}
redis_version=${REDIS_VERSION:-5:7.0.15-1}

# program PACKAGE PATH writes a stub program at PATH in the package's folder.
program() {
	install -D /dev/stdin "$1/$2" <<-'EOF'
		#!/bin/sh
		cat "${LD_LIBRARY_PATH%%:*}/libstub" && printf '[%s]\n' "$@"
	EOF
}

# package NAME VERSION [DEPENDENCY] builds the folder NAME into a .deb file, and adds that file to the
# repository's index.
package() {
	mkdir -p "$1/DEBIAN"
	printf 'Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: none\nDescription: stub\n' "$1" "$2" >"$1/DEBIAN/control"
	[ -z "${3:-}" ] || echo "Depends: $3" >>"$1/DEBIAN/control"
	dpkg-deb -Znone --build "$1" "$1.deb" >/dev/null
	cat "$1/DEBIAN/control" - >>Packages <<-EOF
		Filename: $1.deb
		Size: $(wc -c <"$1.deb")
		SHA256: $(sha256sum "$1.deb" | cut -d' ' -f1)

	EOF
}

mkdir -p libstub/usr/lib/any-linux-gnu redis-server/usr/bin
echo library >libstub/usr/lib/any-linux-gnu/libstub
ln -s redis-check-rdb redis-server/usr/bin/redis-server
program redis-tools usr/bin/redis-check-rdb
program postgresql-15 usr/lib/postgresql/15/bin/initdb
program postgresql-client-15 usr/lib/postgresql/15/bin/pg_basebackup
program mariadb-server-core usr/sbin/mariadbd
program mariadb-client usr/bin/mariadb-dump
program pgbouncer usr/sbin/pgbouncer

package libstub 1
package redis-tools "$redis_version"
package redis-server "$redis_version" 'redis-tools, libstub'
package postgresql-client-15 15.1
package postgresql-15 15.1 'postgresql-client-15, libstub'
package postgresql 15+248 postgresql-15
package mariadb-server-core 1:10.11 libstub
package mariadb-client-core 1:10.11
package mariadb-client 1:10.11 'mariadb-client-core, libstub'
package pgbouncer 1.18 libstub

for installed in redis-tools postgresql-client-15; do
	cat "$installed/DEBIAN/control"
	printf 'Status: install ok installed\n\n'
done | sed "s/^Version: 15.1$/Version: ${INSTALLED_CLIENT:-15.1}/" >status
echo "deb [trusted=yes] $2 ./" >etc/sources.list
cat >etc/config <<-EOF
	Dir::Etc "$PWD/etc";
	Dir::State::status "$PWD/status";
	Acquire::Retries "0";
	APT::Update::Post-Invoke { "touch ~/hook"; };
EOF

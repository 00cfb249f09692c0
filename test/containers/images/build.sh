#!/usr/bin/env bash
# Builds the container images of the tests without a registry, from the Debian packages of this machine.
# An image contains the server's programs, the libraries that they are linked to, a static busybox, and
# an entrypoint. The entrypoint imitates the official image's entrypoint, as far as the tests need it.
#
# usage: build.sh [redis] [postgres]        default: both
#
# The script needs a Docker engine, and the packages redis-server, postgresql and busybox-static. It
# also needs root, to set the owners of files in the image. An image that is up to date is left alone.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
[ $# -gt 0 ] || set -- redis postgres

fail() {
	echo "images: $*" >&2
	exit 1
}

# copy ROOT FILE... copies the files and the libraries that they need into ROOT, each under its original
# path.
copy() {
	local root=$1 file
	shift
	for file; do
		mkdir -p "$root${file%/*}"
		cp -L "$file" "$root$file"
	done
	{ ldd "$@" 2>/dev/null || true; } | awk '/=> \//{print $3} $1 ~ /^\// && /\(0x/{print $1}' | sort -u |
		while read -r file; do
			case $file in /lib*) to=/usr$file ;; *) to=$file ;; esac # /lib is a link to /usr/lib
			[ -e "$root$to" ] && continue
			mkdir -p "$root${to%/*}"
			cp -L "$file" "$root$to"
		done
}

# skeleton ROOT creates the folders, the shell and the users that every image needs.
skeleton() {
	local root=$1 dir
	mkdir -p "$root"/{usr/{bin,sbin,lib,lib64},etc,tmp,run,proc,sys,dev,data,var/lib}
	for dir in bin sbin lib lib64; do ln -s "usr/$dir" "$root/$dir"; done
	ln -s ../run "$root/var/run"
	chmod 755 "$root"
	chmod 1777 "$root/tmp"
	cp -L "$(command -v busybox)" "$root/usr/bin/busybox"
	chroot "$root" /usr/bin/busybox --install -s /usr/bin
	rm -f "$root/usr/bin/setpriv" # the setpriv of busybox has no --reuid
	copy "$root" /usr/bin/setpriv
	printf '%s\n' root:x:0:0::/:/bin/sh app:x:999:999::/data:/bin/sh postgres:x:998:998::/var/lib/postgresql:/bin/sh >"$root/etc/passwd"
	printf '%s\n' root:x:0: app:x:999: postgres:x:998: >"$root/etc/group"
	printf '%s\n' 'passwd: files' 'group: files' 'hosts: files dns' >"$root/etc/nsswitch.conf"
	mkdir -p "$root/usr/lib/locale"
	cp -a /usr/lib/locale/C.utf8 "$root/usr/lib/locale/"
}

# import ROOT TAG CHANGE... makes the image TAG from the folder ROOT. Each CHANGE is a Dockerfile
# instruction.
import() {
	local root=$1 tag=$2 change changes=()
	shift 2
	for change in "$@" "LABEL fenced.recipe=$recipe" 'ENV PATH=/usr/bin' 'ENV LANG=C.UTF-8' \
		'ENTRYPOINT ["docker-entrypoint.sh"]'; do
		changes+=(-c "$change")
	done
	tar -C "$root" --numeric-owner -c . | docker import "${changes[@]}" - "$tag" >/dev/null
}

build_redis() {
	local root=$1
	skeleton "$root"
	copy "$root" /usr/bin/redis-server /usr/bin/redis-cli
	install -m755 "$here/redis-entrypoint.sh" "$root/usr/bin/docker-entrypoint.sh"
	import "$root" "$2" 'WORKDIR /data' 'VOLUME /data' 'EXPOSE 6379' 'CMD ["redis-server"]'
}

build_postgres() {
	local root=$1 version bin file files=()
	version=$(find /usr/lib/postgresql -mindepth 1 -maxdepth 1 -printf '%f\n' | sort -n | tail -1)
	bin=/usr/lib/postgresql/$version
	skeleton "$root"
	for file in postgres initdb pg_ctl psql; do
		files+=("$bin/bin/$file")
		ln -s "$bin/bin/$file" "$root/usr/bin/$file"
	done
	for file in "$bin"/lib/*.so; do
		case $file in */llvmjit.so | */sepgsql.so) ;; *) files+=("$file") ;; esac # leave out the JIT, because its LLVM libraries take 110 MB
	done
	copy "$root" "${files[@]}"
	mkdir -p "$root"/usr/share/postgresql
	cp -a "/usr/share/postgresql/$version" "$root/usr/share/postgresql/"
	cp -a /usr/share/zoneinfo "$root/usr/share/"
	mkdir -p "$root"/var/lib/postgresql/data "$root"/run/postgresql
	sed -ri "s/^#?listen_addresses.*/listen_addresses = '*'/" "$root/usr/share/postgresql/$version/postgresql.conf.sample"
	chown -R 998:998 "$root/var/lib/postgresql" "$root/run/postgresql"
	new_cluster "$root"
	install -m755 "$here/postgres-entrypoint.sh" "$root/usr/bin/docker-entrypoint.sh"
	import "$root" "$2" 'ENV PGDATA=/var/lib/postgresql/data' 'VOLUME /var/lib/postgresql/data' \
		'EXPOSE 5432' 'CMD ["postgres"]'
}

# new_cluster ROOT runs initdb while the image is built, so that the entrypoint only has to copy the
# result. Copying is quick, whereas initdb in a container takes seconds, or a minute on a busy machine.
new_cluster() {
	mkdir -m 1777 "$1/dev/shm"
	install -m 666 /dev/null "$1/dev/null" # initdb needs /dev/null, but an empty file is enough
	local said
	said=$(chroot --userspec=998:998 "$1" /usr/bin/initdb -D /var/lib/postgresql/new --username=postgres \
		--auth-local=trust --encoding=UTF8 --locale=C.UTF-8 --no-sync 2>&1) || fail "$said"
	rm -r "$1"/dev/{shm,null}
}

# recipe prints a hash of the scripts and package versions that determine an image's contents. An image
# with the same hash in its label is up to date.
recipe() {
	{
		cat "$here"/*.sh
		dpkg-query -W redis-server 'postgresql-*' busybox-static 2>/dev/null || true
	} | sha256sum | cut -c1-16
}

[ "$(id -u)" = 0 ] || fail 'root is needed: files of an image have owners'
docker version >/dev/null 2>&1 || fail 'no Docker engine answers'
command -v busybox >/dev/null || fail 'install busybox-static'

for service; do
	case $service in
	redis) [ -x /usr/bin/redis-server ] || fail 'install redis-server' ;;
	postgres) compgen -G '/usr/lib/postgresql/*/bin/postgres' >/dev/null || fail 'install postgresql' ;;
	*) fail "no image is called $service" ;;
	esac
	tag=fenced-test/$service:local
	recipe=$(recipe)
	if [ "$(docker image inspect -f '{{index .Config.Labels "fenced.recipe"}}' "$tag" 2>/dev/null)" = "$recipe" ]; then
		echo "images: $tag is up to date"
		continue
	fi
	old=$(docker image inspect -f '{{.Id}}' "$tag" 2>/dev/null || true)
	root=$(mktemp -d)
	trap 'rm -rf "$root"' EXIT
	"build_$service" "$root" "$tag"
	rm -rf "$root"
	[ -z "$old" ] || docker image rm "$old" >/dev/null 2>&1 || true
	echo "images: built $tag, $(docker image inspect -f '{{.Size}}' "$tag" | awk '{printf "%.0f MB", $1 / 1e6}')"
done

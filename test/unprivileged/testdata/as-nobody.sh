#!/usr/bin/env bash
# Runs a command as the user nobody, on a machine that seems to have none of the tests' servers.
# Call it as root, through "unshare --mount": the mounts must not reach other processes.
set -euo pipefail
for program in redis-server initdb mariadbd mysqld mariadb-dump mysqldump pgbouncer; do
	for file in {/usr,}/{,s}bin/"$program"; do
		[ ! -x "$file" ] || mount --bind /dev/null "$file"
	done
done
[ ! -d /usr/lib/postgresql ] || mount -t tmpfs tmpfs /usr/lib/postgresql
exec setpriv --reuid nobody --regid "$(id -g nobody)" --clear-groups "$@"

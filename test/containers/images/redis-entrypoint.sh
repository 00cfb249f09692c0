#!/bin/sh
# Imitates the official image's entrypoint, as far as the tests need it. A command may leave out
# "redis-server" before its options, and the server does not run as root.
set -eu
case ${1-} in -* | *.conf) set -- redis-server "$@" ;; esac
if [ "$(id -u)" = 0 ] && [ "$1" = redis-server ]; then
	chown -R app:app /data
	exec /usr/bin/setpriv --reuid=app --regid=app --clear-groups "$@"
fi
exec "$@"

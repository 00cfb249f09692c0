#!/bin/sh
# Bills every tenant for a day. It exits with an error unless all are billed; run it again then.
day=${1:?usage: bill.sh DAY}
script=$(dirname "$0")/bill.sql

bill() {
	home=$(shards locate "$1") || return
	shard=${home% *}
	version=${home#* }
	# Without the limits, one stuck tenant would keep all later tenants from being billed.
	fenced run "billing/$1" --once "$day" --wait 70m --max-hold 1h \
		--postgres "$(printenv "SHARD_$shard")" --pg-env -- \
		psql -Xq -v tenant="$1" -v version="$version" -v day="$day" -f "$script"
}

tenants=$(psql "${DIRECTORY:?}" -XAtc "SELECT tenant FROM directory ORDER BY tenant") || exit
[ -n "$tenants" ] || exit 0
status=0
while IFS= read -r tenant; do
	bill "$tenant" </dev/null || status=1
done <<END
$tenants
END
exit "$status"

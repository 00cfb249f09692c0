#!/usr/bin/env bash
# Runs a command with FENCED_TEST_S3_URL set to an empty bucket of a new Ceph RGW. The script starts
# three daemons on 127.0.0.1: a monitor, an OSD that keeps up to 4 GiB in memory, and a gateway. The
# daemons end when the command ends. The script exits with the command's exit code, or with 125 if Ceph
# could not be started.
#
# The first run fetches Ceph with this machine's apt-get (version 16 on Debian 12), and unpacks it into
# the user's cache folder. Nothing is installed, so no system service starts, and the script needs no
# root.
#
# usage: ceph.sh COMMAND...
set -euo pipefail
: "${1:?usage: ceph.sh COMMAND...}"
root=${XDG_CACHE_HOME:-$HOME/.cache}/fenced-testenv/ceph
access=fenced secret=fencedsecret bucket=tests
daemons=()
child=

fail() {
	echo "ceph: $*" >&2
	exit 125
}

# stop asks the running set-up step or the user's command to end. It then kills the daemons, which need
# no clean shutdown because their data is deleted.
stop() {
	trap '' HUP INT TERM
	if [ -n "$child" ]; then
		kill -- "-$child" || true
		wait "$child" || true
	fi
	[ ${#daemons[@]} = 0 ] || kill -KILL "${daemons[@]}" || true
	wait
	rm -rf "$dir"
} 2>/dev/null

# run starts a command in the background and waits for it, because a signal can interrupt only such a
# wait. The command gets its own process group, so that stop also reaches the command's children.
run() {
	local status=0
	(trap - INT QUIT && exec setsid "$@") <&0 &
	child=$!
	wait "$child" || status=$?
	child=
	return "$status"
}

# unpack fetches Ceph and the libraries that this machine lacks.
unpack() {
	local apt=$dir/apt deb options
	command -v apt-get >/dev/null || fail 'apt-get is needed'
	echo "ceph: unpacking into $root" >&2
	mkdir -p "$apt"/{lists,archives}/partial "$root"
	options=(-qq -o "Dir::State::lists=$apt/lists" -o "Dir::Cache=$apt" -o "Dir::Cache::archives=$apt/archives"
		-o Debug::NoLocking=1 -o Acquire::Languages=none -o APT::Sandbox::User=root)
	run apt-get "${options[@]}" update >&2 &&
		run apt-get "${options[@]}" -y --no-install-recommends --download-only --reinstall \
			install ceph-{base,common,mon,osd} radosgw librados2 >&2 ||
		fail 'its packages cannot be fetched'
	for deb in "$apt"/archives/{ceph-,radosgw,lib}*.deb; do
		dpkg-deb -x "$deb" "$root" || fail "${deb##*/} cannot be unpacked"
	done
	rm -rf "$apt" "$root"/usr/share/{doc,man}
	touch "$root/complete"
}

# free_port FROM prints a port on which nothing listens, among the 200 that begin at FROM. To avoid
# collisions, all ports of this script lie above the range of ports.go, and below the range that the
# kernel gives to outgoing connections.
free_port() {
	local port
	for _ in {1..100}; do
		port=$(($1 + RANDOM % 200))
		if ! grep -qs ":$(printf %04X "$port") " /proc/net/tcp /proc/net/tcp6; then
			echo "$port"
			return
		fi
	done
	fail 'no free port'
}

# give_up prints the last lines of each log, and fails with the given message.
give_up() {
	tail -n 15 "$dir"/*.log >&2
	fail "$*"
}

# setup runs one of Ceph's set-up commands, and gives up if the command fails or takes over a minute.
setup() { run timeout 60 "${ceph[@]}" "$@" >>"$dir/setup.log" 2>&1 </dev/null || give_up "$1 failed"; }

# daemon starts a server in a session of its own, so that Ctrl-C does not reach the server. The user's
# command must end before the servers do.
daemon() {
	setsid "${ceph[@]}" "$@" -d >"$dir/$1.log" 2>&1 </dev/null &
	daemons+=($!)
}

# make_bucket creates the bucket. It signs the request with AWS Signature Version 2, because openssl is
# enough to compute that signature.
make_bucket() {
	local date signature
	date=$(LC_ALL=C date -u '+%a, %d %b %Y %T GMT')
	signature=$(printf 'PUT\n\n\n%s\n/%s' "$date" "$bucket" | openssl dgst -sha1 -hmac "$secret" -binary | base64)
	curl -q -fsS --noproxy '*' --max-time 10 -X PUT -H "Date: $date" -H "Authorization: AWS $access:$signature" \
		"http://127.0.0.1:$rgw_port/$bucket" >"$dir/bucket.log" 2>&1
}

for program in curl openssl setsid; do
	command -v "$program" >/dev/null || fail "$program is needed"
done
dir=$(mktemp -d)
trap stop EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM
[ -e "$root/complete" ] || unpack

lib=$(echo "$root"/usr/lib/*-linux-gnu*)
ceph=(env -u CEPH_ARGS "PATH=$root/usr/bin:$PATH" "CEPH_CONF=$dir/ceph.conf"
	"LD_LIBRARY_PATH=$lib:$lib/ceph:$root/usr/lib:$root/lib/${lib##*/}")
fsid=$(cat /proc/sys/kernel/random/uuid)
mon_port=$(free_port 32000)
rgw_port=$(free_port 32200)
mkdir "$dir"/{mon,osd,rgw}
cat >"$dir/ceph.conf" <<-EOF2
	[global]
	fsid = $fsid
	mon host = v2:127.0.0.1:$mon_port
	public addr = 127.0.0.1
	cluster addr = 127.0.0.1
	ms bind msgr1 = false
	ms bind port min = 32400
	ms bind port max = 32700

	auth cluster required = none
	auth service required = none
	auth client required = none
	ms mon client mode = crc

	run dir = $dir
	crash dir = $dir
	keyring = $dir/keyring
	mon data = $dir/mon
	osd data = $dir/osd
	rgw data = $dir/rgw
	admin socket =
	log file =
	mon cluster log file = /dev/null
	mon data avail crit = 0
	plugin dir = $lib/ceph
	erasure code dir = $lib/ceph/erasure-code
	osd class dir = $lib/rados-classes

	osd objectstore = memstore
	memstore device bytes = $((4 << 30))
	osd pool default size = 1
	osd pool default pg num = 4
	osd pool default pgp num = 4
	osd crush chooseleaf type = 0
	osd crush update on start = false
	osd class update on start = false

	rgw frontends = beast endpoint=127.0.0.1:$rgw_port
EOF2

# The monitor's first OSD map already contains the OSD. Adding the OSD later would need the ceph
# command, which needs Python.
setup monmaptool --create --fsid "$fsid" --addv a "[v2:127.0.0.1:$mon_port]" "$dir/monmap"
setup osdmaptool --createsimple 1 "$dir/osdmap"
setup ceph-mon -i a --mkfs --monmap "$dir/monmap" --osdmap "$dir/osdmap"
daemon ceph-mon -i a --public-addr "v2:127.0.0.1:$mon_port"
setup ceph-osd -i 0 --mkfs --no-mon-config
daemon ceph-osd -i 0
setup radosgw-admin user create --uid "$access" --display-name "$access" --access-key "$access" --secret "$secret"
daemon radosgw
deadline=$((SECONDS + 60))
until make_bucket; do
	for pid in "${daemons[@]}"; do
		kill -0 "$pid" 2>/dev/null || give_up 'a daemon has ended'
	done
	[ "$SECONDS" -lt "$deadline" ] || give_up 'the gateway makes no bucket'
	sleep 0.2
done

echo "ceph: $("${ceph[@]}" radosgw --version | cut -d ' ' -f 3) is ready after $SECONDS s" >&2
FENCED_TEST_S3_URL=http://$access:$secret@127.0.0.1:$rgw_port/$bucket run "$@"

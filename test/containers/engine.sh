# shellcheck shell=bash
# Other scripts source this file. Its functions provide a Docker engine and containers for the tests.

engine_dir=${TMPDIR:-/var/tmp}/fenced-docker
engine_pid=

# engine_answers prints the engine's version, or fails within ten seconds. It polls for the deadline
# itself, because macOS has no timeout program.
engine_answers() {
	local client deadline=$((SECONDS + 10))
	docker version -f '{{.Server.Version}}' </dev/null &
	client=$!
	while kill -0 "$client"; do
		[ "$SECONDS" -lt "$deadline" ] || kill -9 "$client"
		sleep 0.1
	done
	wait "$client"
} 2>/dev/null

# engine_start uses a running Docker engine if one answers. Otherwise it starts an engine, which needs
# root. If neither works, engine_start fails and says why.
engine_start() {
	local version
	if version=$(engine_answers); then
		echo "engine: $version answers"
		return 0
	fi
	if [ "$(id -u)" != 0 ] || ! command -v dockerd >/dev/null; then
		echo 'engine: none answers; starting one takes root and docker.io'
		return 1
	fi
	mkdir -p "$engine_dir"
	rm -f "$engine_dir"/docker.{sock,pid} # a killed engine leaves these files behind
	echo '{}' >"$engine_dir/daemon.json" # the machine's own daemon.json may conflict with the flags in engine_try
	export DOCKER_HOST=unix://$engine_dir/docker.sock
	local driver
	for driver in '' --storage-driver=vfs; do # the default overlay driver does not work everywhere, so fall back to vfs
		engine_try $driver && return 0
	done
	echo 'engine: dockerd does not start:'
	tail -5 "$engine_dir/log"
	unset DOCKER_HOST
	return 1
}

# engine_try starts dockerd with the given flags, and waits until it answers. The engine leaves the
# firewall and IP forwarding alone, because Docker's proxy is enough to serve ports on loopback.
engine_try() {
	local version
	setsid dockerd --config-file "$engine_dir/daemon.json" --data-root "$engine_dir/data" --exec-root "$engine_dir/exec" \
		--iptables=false --ip6tables=false --ip-forward=false --ip-masq=false \
		--pidfile "$engine_dir/docker.pid" -H "$DOCKER_HOST" "$@" >"$engine_dir/log" 2>&1 </dev/null &
	engine_pid=$!
	for _ in {1..300}; do
		if version=$(engine_answers); then
			echo "engine: started $version"
			return 0
		fi
		kill -0 "$engine_pid" 2>/dev/null || break
		sleep 0.1
	done
	engine_stop
	return 1
}

# engine_stop ends an engine that engine_start started.
engine_stop() {
	[ -n "$engine_pid" ] || return 0
	kill "$engine_pid" 2>/dev/null || true
	wait "$engine_pid" 2>/dev/null || true
	engine_pid=
}

# engine_sweep removes the containers that killed tests of this project have left.
engine_sweep() {
	local label=label=fenced.test=true left
	engine_answers >/dev/null || return 0
	left=$(docker ps -aq --filter "$label")
	# shellcheck disable=SC2086 # several IDs
	[ -z "$left" ] || docker rm -fv $left >/dev/null || true
}

engine_has() { docker image inspect "$1" >/dev/null 2>&1 </dev/null; }

# engine_image SERVICE OFFICIAL CHOSEN prints the image to use. Like testenv.Image, it prefers CHOSEN,
# then the locally built image, and then OFFICIAL. It pulls a missing image unless FENCED_TEST_NO_PULL
# is set.
engine_image() {
	local image=fenced-test/$1:local
	engine_has "$image" || image=$2
	image=${3:-$image}
	if ! engine_has "$image"; then
		[ -z "${FENCED_TEST_NO_PULL:-}" ] || return 1
		docker pull -q "$image" >&2 </dev/null || return 1
	fi
	echo "$image"
}

# engine_serve PORT PROBE ARG... calls docker run with the arguments, waits until the command PROBE
# succeeds in the container, and prints the address of PORT. engine_sweep removes the container.
engine_serve() {
	local port=$1 probe=$2 id deadline=$((SECONDS + 180))
	shift 2
	id=$(docker run -d --pull never --label fenced.test=true -p "127.0.0.1::$port" "$@" </dev/null) || return 1
	while [ "$SECONDS" -lt "$deadline" ] && [ -n "$(docker ps -q --filter "id=$id")" ]; do
		if docker exec "$id" sh -c "$probe" >/dev/null 2>&1 </dev/null; then
			docker port "$id" "$port/tcp" </dev/null
			return
		fi
		sleep 0.1
	done
	docker logs "$id" >&2 </dev/null
	return 1
}

# engine_postgres IMAGE starts a server as internal/testenv does, and prints its URL.
engine_postgres() {
	local address setting args=()
	for setting in fsync=off full_page_writes=off wal_level=logical max_connections=200 jit=off dynamic_shared_memory_type=mmap; do
		args+=(-c "$setting")
	done
	# The probe uses TCP, because the image first starts a temporary server for its set-up, which listens
	# on no TCP port.
	address=$(engine_serve 5432 'psql -h 127.0.0.1 -U postgres -c "select 1"' \
		-e POSTGRES_HOST_AUTH_METHOD=trust "$1" postgres "${args[@]}") || return 1
	echo "postgres://postgres@$address/postgres?sslmode=disable"
}

# engine_redis IMAGE starts a server that keeps nothing on disk, and prints its URL.
engine_redis() {
	local address
	address=$(engine_serve 6379 'redis-cli ping' "$1" redis-server --save '' --protected-mode no) || return 1
	echo "redis://$address"
}

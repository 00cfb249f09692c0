#!/usr/bin/env bash
# Reads the paths of files, one on each line, and prints the folders of the packages that test them.
# All paths are relative to the repository.
set -euo pipefail
cd "$(dirname "$0")/.."

# users_of FILE prints the folders, beside its own, that have the tests of a shared file.
users_of() {
	case $1 in
	*_test.go) ;;
	fencedstore/internal/storekit/*) echo fencedstore/*/ ;;
	fencedstore/internal/group/*) echo fencedstore/{postgres,mysql,s3compat} ;;
	fencedstore/internal/txguard/*) echo fencedstore/{internal/sqlwrap,postgres,mysql,redisstore} test/{drivers,dotx,costs,silence,nesting,programs} ;;
	fencedstore/leader/*) echo test/nesting ;;
	fencedstore/mysql/late.go | fencedstore/mysql/tx.go) echo test/{nesting,programs} ;;
	fencedstore/internal/*) echo fencedstore/{internal/sqlwrap,postgres,mysql} test/{drivers,dotx,costs,silence,nesting,programs} ;;
	fencedstore/mysql/limit.go) echo test/silence ;;
	fencedstore/postgres/internal/pgguard/* | fencedstore/postgres/internal/pgxconn/*) echo test/{drivers,dotx,costs,nesting,programs} ;;
	fencedstore/postgres/internal/*) echo test/{dotx,costs,nesting,programs} ;;
	fencedstore/remote/*) echo fencedstore/httpfence contrib/grpcfence ;;
	fencedlock/internal/redisnode/scripts/*) echo fencedlock/internal/redisnode ;;
	fencedlock/locker.go | fencedlock/internal/legacy/*) echo test/rollout ;;
	*dotx* | *onetx* | fencedstore/postgres/repo.go) echo test/{dotx,costs} ;;
	migrations/mysql/* | internal/triggers/*) echo migrations/mysql/migrate fencedstore/mysql ;;
	migrations/*) echo migrations/migrate fencedstore/postgres ;;
	internal/bridge/*) echo fencedlock fencedstore/{postgres,mysql} test/{dotx,droppedcontext,nesting} ;;
	internal/refusals/*) echo fencedlock fencedstore/*/ cmd/fenced ;;
	internal/pgwarn/* | internal/phrase/* | internal/remedy/*) echo fencedstore/postgres cmd/fenced ;;
	internal/completion/*) echo fencedstore/s3compat test/model ;;
	internal/lockerr/* | internal/unguarded/*) echo fencedlock fencedstore/{postgres,mysql} ;;
	esac
}

while read -r file; do
	[[ $file != *.md ]] || continue
	own=$(dirname "$file")
	own=${own%%/testdata*}
	# The package above an internal one has most of its tests.
	for dir in "$own" "${own%%/internal/*}" $(users_of "$file"); do
		[ "$dir" != . ] || [[ $file = *.go ]] || continue
		if compgen -G "$dir/*.go" >/dev/null; then echo "${dir%/}"; fi
	done
done

#!/usr/bin/env bash
# Runs a make target in a copy of the Makefile and the test scripts, with stubs in place of go and
# docker. The PATH has only programs that macOS has too, so a script fails if it needs another.
#
# usage: [LACKING='postgres redis'] [ENGINE=false] [CORES=2] [UNPACKED=FOLDERS] stubbed-make.sh DIR TARGET
set -euo pipefail
repository=$(cd "$(dirname "$0")/../../.." && pwd)
mkdir -p "$1"/{path,test/containers,internal/testenv}
cd "$1"
for file in Makefile test/{run.sh,report.awk,containers/engine.sh}; do
	cp "$repository/$file" "$file"
done
for program in awk bash cat cp dirname grep make mkdir mktemp mv rm sleep touch; do
	ln -s "$(command -v "$program")" path
done

# stub FILE writes a script from the standard input.
stub() {
	cat <(echo '#!/bin/sh') - >"$1"
	chmod +x "$1"
}
stub internal/testenv/install.sh <<<'printf %s "$UNPACKED"'
stub path/id <<<'echo 501'
stub path/getconf <<<'echo ${CORES:-2}'
stub path/go <<'EOF'
case $1 in
install) mkdir "$GOBIN" && cp gotestsum "$GOBIN" ;;
run) echo "$LACKING" ;;
list) printf 'github.com/fenced-go/fenced%s\n' '' /examples/billing /fencedlock ;;
esac
EOF
stub path/docker <<'EOF'
case $1 in
version) ${ENGINE:-echo 28} ;;
image) false ;;
run | ps) echo container ;;
port) echo "127.0.0.1:${3%/tcp}" ;;
esac
EOF
stub gotestsum <<'EOF'
case $* in
*' . -args'*) packages=integration ;;
*examples*) packages=examples ;;
*fencedlock*) packages=others ;;
*./...*) packages=all ;;
esac
echo run: $packages $FENCED_TEST_REDIS_URL $FENCED_TEST_POSTGRES_URL $GOMAXPROCS
echo "arguments: $*"
echo "path: $PATH"
EOF
PATH=$PWD/path make "$2"

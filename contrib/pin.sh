#!/usr/bin/env bash
# Makes each nested module require the root module at a commit. Run the script when a contrib module
# starts to use something new in the root module. The version contains the commit's hash, so the commit
# must reach main unchanged: do not rebase or squash it.
#
# The other modules get the same version, because go -trimpath compiles a module once for each version.
#
# usage: pin.sh [COMMIT]      the default is HEAD
set -euo pipefail
cd "$(dirname "$0")/.."
version=v0.0.0-$(TZ=UTC git show -s --abbrev=12 --date=format-local:%Y%m%d%H%M%S --format=%cd-%h "${1:-HEAD}")
for module in contrib/*/ test bench examples/gocron; do
	go mod edit -C "$module" -require "$(go list -m)@$version"
done

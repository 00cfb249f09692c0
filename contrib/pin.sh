#!/usr/bin/env bash
# Makes the contrib modules require the root module at a commit. Run it when they start to use
# something new of it. The commit must reach main unchanged: do not rebase or squash it.
#
# usage: pin.sh [COMMIT]      the default is HEAD
set -euo pipefail
cd "$(dirname "$0")/.."
version=v0.0.0-$(TZ=UTC git show -s --abbrev=12 --date=format-local:%Y%m%d%H%M%S --format=%cd-%h "${1:-HEAD}")
for module in contrib/*/ test; do
	go mod edit -C "$module" -require "$(go list -m)@$version"
done

#!/usr/bin/env bash
# Runs a script of this folder against real nodes. SHARDFORGE_BIN names the program, and CHROMIUM the browser if it is not on PATH.
#
#   clients/console/run.sh suite      the tests
#   clients/console/run.sh speed      prints the time of each page and its cost for a loaded node; needs pgbench
#
# Packages are installed below CLIENTS_CACHE. It needs Node.js 26.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${CLIENTS_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/shardforge/clients}/console
SHARDFORGE_BIN=$(realpath "$SHARDFORGE_BIN")
CHROMIUM=${CHROMIUM:-$(command -v chromium)} || { echo "chromium not found: run scripts/setup.sh" >&2; exit 1; }
export SHARDFORGE_BIN CHROMIUM LAUNCHER=$here/../../scripts/launcher.sh

mkdir -p "$cache"
cp "$here"/*.js "$here/package.json" "$cache"
cd "$cache"
cmp -s package.json installed.json || { npm install --silent --ignore-scripts && cp package.json installed.json; }
exec node "${1:-suite}.js"

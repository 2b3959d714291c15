#!/usr/bin/env bash
# Restarts each of three nodes behind HAProxy while an application with a pool works. The first run installs the pool.
#
#     SHARDFORGE_BIN=… clients/balancer/run.sh
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${CLIENTS_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/shardforge/clients}/balancer
if ! cmp -s "$here/requirements.txt" "$cache/requirements.txt"; then
    "${PYTHON:-python3}" -m venv "$cache"
    "$cache/bin/pip" install --quiet --no-compile -r "$here/requirements.txt"
    cp "$here/requirements.txt" "$cache"
fi
PATH=$PATH:/usr/sbin PYTHONPATH=$here/../../scripts exec "$cache/bin/python" -B "$here/restarts.py"

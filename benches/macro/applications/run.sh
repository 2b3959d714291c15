#!/usr/bin/env bash
# Runs run.py with the given arguments. The first run installs psycopg.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
venv=${CLIENTS_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/shardforge/clients}/applications
if ! cmp -s "$here/requirements.txt" "$venv/requirements.txt"; then
    "${PYTHON:-python3}" -m venv "$venv"
    "$venv/bin/pip" install --quiet --no-compile -r "$here/requirements.txt"
    cp "$here/requirements.txt" "$venv"
fi
exec "$venv/bin/python" -B "$here/run.py" "$@"

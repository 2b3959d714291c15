#!/usr/bin/env bash
# Runs strangers.py with aioquic. The first run installs it.
#
#     clients/quic/run.sh PEER_ADDRESS DIRECTORY
#
# io-real/launcher/tests/nodes/quic.rs starts the nodes, creates the certificates in DIRECTORY, and calls this script.
set -euo pipefail

venv=${CLIENTS_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/shardforge/clients}/quic
[[ -x $venv/bin/pip ]] || /usr/bin/python3 -m venv "$venv"
"$venv/bin/pip" install --quiet --disable-pip-version-check aioquic==1.10.0
exec "$venv/bin/python" "$(dirname "${BASH_SOURCE[0]}")/strangers.py" "$@"

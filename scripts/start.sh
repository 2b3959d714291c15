#!/usr/bin/env bash
# Installs missing packages, builds the server and starts a single node.
#
#     scripts/start.sh [--yes] [flags of `shardforge start --single-node`]
#
# Example: scripts/start.sh --data /var/tmp/sf --sql-addr 127.0.0.1:5433
# The node runs in the foreground. Ctrl-C or SIGTERM drains and stops it.

set -euo pipefail
source "$(dirname -- "${BASH_SOURCE[0]}")/env.sh"

setup=(--for server)
flags=()
while [[ $# -gt 0 ]]; do
    case $1 in
        --yes | -y) setup+=(--yes) ;;
        --help | -h) sed -n '2,7s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"; exit 0 ;;
        *) flags+=("$1") ;;
    esac
    shift
done

"$here/setup.sh" "${setup[@]}"
echo "start.sh: building the server; cargo names each crate, and the largest ones come last" >&2
(cd -- "$root" && cargo build --release --locked --bin shardforge)

# `exec` gives the server this script's process id, so that it receives all signals sent to the script.
exec "$CARGO_TARGET_DIR/release/shardforge" start --single-node ${flags[@]+"${flags[@]}"}

#!/usr/bin/env bash
# Runs the program that starts real nodes. Builds it first, unless LAUNCHER_BIN names it.
#
#     SHARDFORGE_BIN=… scripts/launcher.sh COUNT [COMMAND...]       (without arguments it prints its help)

set -euo pipefail
if [[ -z ${LAUNCHER_BIN:-} ]]; then
    source "$(dirname -- "${BASH_SOURCE[0]}")/env.sh"
    (cd -- "$root" && cargo build --quiet --locked -p shardforge-launcher </dev/null)
fi
exec "${LAUNCHER_BIN:-$CARGO_TARGET_DIR/debug/launcher}" "$@"

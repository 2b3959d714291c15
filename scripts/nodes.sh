#!/usr/bin/env bash
# Runs the tests of io-real/launcher/tests/nodes whose names contain NAME, and prints their figures.
#
#     [SHARDFORGE_BIN=…] scripts/nodes.sh NAME [SCALE]       (--list shows the names)
#
# The default program is that of scripts/start.sh. docs/internals/testing.md explains SCALE.

set -euo pipefail
source "$(dirname -- "${BASH_SOURCE[0]}")/env.sh"

# The tests run in another directory.
SHARDFORGE_BIN=$(realpath -m "${SHARDFORGE_BIN:-$CARGO_TARGET_DIR/release/shardforge}")
[[ -z ${SHARDFORGE_OLD_BIN:-} ]] || SHARDFORGE_OLD_BIN=$(realpath "$SHARDFORGE_OLD_BIN")
export SHARDFORGE_BIN ${2:+"SCALE=$2"}
cd -- "$root"
exec cargo test --locked -p shardforge-launcher --test nodes -- --test-threads 1 --nocapture "${1:---list}"

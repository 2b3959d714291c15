#!/usr/bin/env bash
# Runs the scripts of core/tests/slt and the client suites that need no download against the server in SHARDFORGE_BIN.
set -euo pipefail

scripts/launcher.sh 1 sh -c 'scripts/slt-answers.py --check core/tests/slt/*.slt && clients/run.sh dump'
SHARDFORGE_SHARDING_INITIAL_SHARD_COUNT=16 scripts/launcher.sh 1 clients/run.sh template

# libpq must show the reason for a message that is too large, although it is still sending.
answer=$(scripts/launcher.sh 1 sh -c "printf \"select '%60000000s'\" | psql -X 2>&1 || true")
[[ $answer == *FATAL:* ]] || { echo "no error for a large message: $answer" >&2; exit 1; }

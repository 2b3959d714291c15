#!/usr/bin/env bash
# Short runs of scripts/recovery.py, and the simulator inside the server's program.
set -euo pipefail

scripts/recovery.py statements 1
scripts/recovery.py flips 2
scripts/recovery.py all_damaged
scripts/recovery.py backup 5
"$SHARDFORGE_BIN" sim --scenario node-failure --sql sim-tests/examples/shop/schema.sql --workload sim-tests/examples/shop/workload.sql

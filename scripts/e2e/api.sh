#!/usr/bin/env bash
# Runs the tests of the API port that need no download.
set -euo pipefail
source "$(dirname -- "${BASH_SOURCE[0]}")/../env.sh"

cargo_suite build --quiet --example transfers
TRANSFERS_BIN=$suite/examples/transfers clients/api/run.py http hostile floods grpcio manager limits

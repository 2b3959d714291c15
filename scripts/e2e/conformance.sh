#!/usr/bin/env bash
# Runs PostgreSQL's regression files against the server in SHARDFORGE_BIN. Fails if fewer statements are equal than are recorded.
set -euo pipefail

if [[ $(psql --version) != *") 15."* ]]; then
    echo "skipped: the expected output is that of psql 15"
    exit
fi
export SHARDFORGE_SQL_MAX_PREPARED_TRANSACTIONS=2 # as pg_regress
scripts/launcher.sh 1 scripts/conformance/regression.py "$@"

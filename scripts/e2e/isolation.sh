#!/usr/bin/env bash
# Runs the isolation specs of PostgreSQL that are recorded as passing against the server in SHARDFORGE_BIN.
set -euo pipefail

if [[ $(psql --version) != *") 15."* ]]; then
    echo "skipped: the specs need the isolationtester of PostgreSQL 15"
    exit
fi
SHARDFORGE_SQL_MAX_PREPARED_TRANSACTIONS=10 scripts/launcher.sh 1 scripts/conformance/isolation.py "$@"

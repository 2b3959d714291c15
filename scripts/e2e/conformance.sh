#!/usr/bin/env bash
# Runs PostgreSQL's regression files against the server in SHARDFORGE_BIN. Fails if fewer statements are equal than are recorded.
set -euo pipefail

scripts/launcher.sh 1 scripts/conformance/regression.py

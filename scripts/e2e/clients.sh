#!/usr/bin/env bash
# Runs the scripts of core/tests/slt and the client suites that need no download against the server in SHARDFORGE_BIN.
set -euo pipefail

scripts/launcher.sh 1 sh -c 'scripts/slt-answers.py --check core/tests/slt/*.slt && clients/run.sh dump'

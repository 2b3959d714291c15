#!/usr/bin/env bash
# Runs the tests of statistics, log files and traces.
set -euo pipefail

clients/monitoring/run.py statistics logs traces

#!/usr/bin/env bash
# Runs all tests of scripts/security.py.
set -euo pipefail

for name in three_nodes earlier_states client_certificates secrets audit_flood limits; do
    scripts/security.py "$name"
done
